use mtaio::time::Deadline;

use crate::support::{Fault, SECOND, Service, call, printed, simulate};

example!("event_views");

const PAGER: Service = Service("the pager");

fn incoming_tickets() -> Vec<TicketOpened> {
    (1..=10).map(|id| TicketOpened { id, subject: "Help", is_urgent: id % 2 == 0 }).collect()
}

async fn send_page(page: &Page) -> anyhow::Result<()> {
    call(PAGER, 0_u32).await?;
    _send_page(page).await
}

async fn only_affects_its_own_page(rt: impl Runtime, fault: Fault, error: &str) {
    PAGER.inject(fault, 2..=2);
    PAGER.inject(fault, 4..=4);
    run(rt).await.unwrap();

    assert_eq!(printed("ticket #").len(), 10);
    let paged = printed("paging the on-call engineer: ");
    assert_eq!(paged, [2, 6, 10].map(|id| format!("ticket #{id} is urgent")));
    let failures = printed("a handler failed: ");
    assert!(failures.len() == 2 && failures.iter().all(|it| it.contains(error)), "{failures:?}");
}

#[test]
fn a_failed_page_is_reported_and_later_ones_are_sent() {
    simulate(|rt| only_affects_its_own_page(rt, Fault::Fail, "is down"));
}

#[test]
fn a_page_that_hangs_is_reported_and_later_ones_are_sent() {
    simulate(|rt| only_affects_its_own_page(rt, Fault::Hang, "not done within"));
}

#[test]
fn each_page_that_misses_the_deadline_is_reported() {
    simulate(async |rt| {
        PAGER.start_incident(Fault::Delay(3 * SECOND));
        Deadline::after(&rt, 2 * SECOND).attach(run(rt)).await.unwrap();
        assert_eq!(printed("a handler failed: ").len(), 5);
    });
}
