//! An order that waits for its payment, and then sleeps through a cooling-off period.

use futures_util::future::join_all;
use mtaio_jobs::MemoryStore;
use mtaio_runtime::RuntimeExt;
use mtaio_sim::net::Host;
use mtaio_test::scaled;

use super::{simulate, up_to};
use crate::support::simulated::secs;

include!("../../../../../examples/recipes/jobs_wait_for_webhook.rs");

const WINDOW: Duration = Duration::from_secs(100);
const COOLING_OFF: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Paid {
    Early,
    AtTheStart,
    Twice,
    AtTheDeadline,
    Late,
    Never,
}

fn open(host: &Host, store: MemoryStore) -> Arc<App> {
    let rt = host.clone();
    let order = async move |job: Job<Order>, app: Arc<App>| {
        let is_paid = wait_for_payment(&job, &app, WINDOW).await;
        // This widens the race between a signal and the snooze.
        rt.sleep(up_to(&rt, 300)).await;
        let is_paid = is_paid?;
        let decided = job.step("decided", async |_| anyhow::Ok(job.age())).await?;
        job.sleep("cooling-off", COOLING_OFF).await?;
        anyhow::Ok(job.set_result(&(is_paid, decided, job.age()))?)
    };
    let jobs = Jobs::builder(host, store).defaults(|queue| queue.lease(secs(3)));
    Arc::new(App { jobs: jobs.register(order).register(wake).build().unwrap() })
}

async fn check_order(rt: &Host, app: &App, id: String, paid: Paid) -> Result<()> {
    let pay_after = async |delay| {
        rt.sleep(delay + up_to(rt, 50)).await;
        signal(app, &id, true).await
    };
    rt.sleep(up_to(rt, 5_000)).await;
    let is_early = paid == Paid::Early && pay_after(secs(0)).await?;
    app.jobs.push(&Order).id(&id).await?;
    let is_accepted = match paid {
        Paid::Early | Paid::Never => is_early,
        Paid::AtTheStart => pay_after(secs(0)).await?,
        Paid::Twice => pay_after(secs(10)).await? && pay_after(secs(20)).await?,
        Paid::AtTheDeadline => pay_after(WINDOW + up_to(rt, 300)).await?,
        Paid::Late => pay_after(WINDOW + secs(50)).await?,
    };

    rt.sleep(WINDOW + 2 * COOLING_OFF).await;
    let (is_paid, decided, shipped): (bool, Duration, Duration) =
        app.jobs.queue::<Order>()?.result(&id).await?.context("the order has not ended")?;
    assert_eq!(is_paid, is_accepted, "{paid:?}: the order and the webhook disagree");
    assert!(shipped >= decided + COOLING_OFF, "{paid:?}: the sleep was cut short");
    match paid {
        Paid::AtTheDeadline => {}
        Paid::Late | Paid::Never => assert!(!is_paid && decided >= WINDOW, "{paid:?}"),
        _ => assert!(is_paid && decided < WINDOW, "{paid:?}: the order missed its signal"),
    }
    Ok(())
}

#[test]
fn a_signal_is_never_lost_and_ends_no_sleep() {
    use Paid::*;
    for seed in 0..scaled(10) {
        let work = |host: &Host, store| {
            let app = open(host, store);
            app.jobs.workers(8, app.clone()).into_future()
        };
        simulate(seed, work, async |host, store| {
            let app = open(host, store);
            let cases = [Early, AtTheStart, Twice, AtTheDeadline, Late, Never].repeat(6);
            let orders = (0..)
                .zip(cases)
                .map(|(n, paid)| check_order(host, &app, format!("order {n}"), paid));
            join_all(orders).await.into_iter().for_each(Result::unwrap);
        });
    }
}
