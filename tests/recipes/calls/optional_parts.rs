//! A page that leaves out its slow parts.

use super::{ms, rt, timed};
use crate::support::sweeps::assert_survives_callers;
use crate::support::{Fault, SECOND, Service, finish};

recipe!("examples/recipes/policy_optional_parts.rs", fetch);

const PRODUCT: Service = Service("product");
const REVIEWS: Service = Service("reviews");
const OFFERS: Service = Service("offers");

async fn fetch(part: &str) -> anyhow::Result<String> {
    let service = [PRODUCT, REVIEWS, OFFERS].into_iter().find(|service| service.0 == part);
    service.unwrap().call(0).await.map(|()| part.to_owned())
}

/// Returns the parts that the page has, and how long it took.
async fn parts() -> (String, Duration) {
    let (page, took) = timed(page(&rt())).await;
    let (product, reviews, offers) = page.unwrap();
    (Vec::from_iter([Some(product), reviews, offers].into_iter().flatten()).join(" "), took)
}

#[tokio::test(start_paused = true)]
async fn an_optional_part_costs_only_its_own_content() {
    for (service, fault, expected, millis) in [
        (OFFERS, Fault::Hang, "product reviews", 800),
        (REVIEWS, Fault::Hang, "product offers", 400),
        (REVIEWS, Fault::Fail, "product offers", 0),
        (OFFERS, Fault::Delay(ms(700)), "product reviews offers", 700),
    ] {
        service.start_incident(fault);
        assert_eq!(parts().await, (expected.to_owned(), ms(millis)));

        service.recover();
        assert_eq!(parts().await, ("product reviews offers".to_owned(), ms(0)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_product_fails_the_page_within_the_budget() {
    OFFERS.start_incident(Fault::Hang);
    for (fault, expected) in [(Fault::Fail, ms(0)), (Fault::Hang, BUDGET)] {
        PRODUCT.start_incident(fault);
        let (result, took) = timed(main()).await;
        assert_eq!((result.is_err(), took), (true, expected));

        PRODUCT.recover();
        finish(main()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    assert_survives_callers(PRODUCT, SECOND, async |_| page(&rt()).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_shorter_deadline_of_the_caller_costs_only_the_late_part() {
    OFFERS.hang_once();
    let page = Deadline::after(&rt(), ms(300)).attach(parts()).await;
    assert_eq!(page, ("product reviews".to_owned(), ms(300)));
}
