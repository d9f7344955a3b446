//! Background calls that wait for a breaker.

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::{rt, timed};
use crate::support::callers::impatient;
use crate::support::sweeps::{assert_survives_bad_items, assert_survives_callers};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/breaker_wait.rs", send_webhook);

const RECEIVER: Service = Service("receiver");

async fn send_webhook(event: u64) -> anyhow::Result<()> {
    RECEIVER.call(event).await
}

fn policy() -> Policy<anyhow::Error> {
    patient(&rt(), &CircuitBreaker::builder(&rt()).build().unwrap()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn every_webhook_is_delivered_after_each_outage() {
    let policy = policy();
    for fault in [Fault::Fail, Fault::Hang] {
        RECEIVER.start_incident(fault);
        let before = RECEIVER.called().len();
        let deliveries = join_all((0..50).map(|event| policy.run(move |_| send_webhook(event))));
        let outage = async {
            sleep(5 * MINUTE).await;
            RECEIVER.recover();
            RECEIVER.called().len() - before
        };

        let (results, calls) = finish(async { tokio::join!(deliveries, outage) }).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        assert!(calls < 500, "the breaker should hold back the retries, but {calls} were sent");
    }
    assert_eq!(RECEIVER.succeeded().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_permanent_error_is_not_retried() {
    RECEIVER.start_incident(Fault::Reject);
    assert!(finish(main()).await.unwrap_err().is::<mtaio::GiveUp>());
    assert_eq!(RECEIVER.called(), [7]);
}

#[tokio::test(start_paused = true)]
async fn permanent_errors_leave_the_breaker_closed() {
    let policy = policy();
    RECEIVER.start_incident(Fault::Reject);
    for event in 0..50 {
        finish(policy.run(|_| send_webhook(event))).await.unwrap_err();
    }
    assert_eq!(policy.breaker_stats().unwrap().opened, 0);
}

#[tokio::test(start_paused = true)]
async fn it_waits_out_announced_maintenance() {
    RECEIVER.inject(Fault::Throttle(10 * MINUTE), 1..=1);
    let (result, took) = timed(main()).await;
    result.unwrap();
    assert!(took >= 10 * MINUTE, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_stops_only_its_own_retries() {
    let policy = policy();
    RECEIVER.start_incident(Fault::Hang);
    timeout(10 * MINUTE, policy.run(|_| send_webhook(1))).await.unwrap_err();

    RECEIVER.recover();
    finish(policy.run(|_| send_webhook(2))).await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(RECEIVER.succeeded(), [2]);
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let policy = policy();
    assert_survives_callers(RECEIVER, SECOND, async |id| {
        policy.run(|_| send_webhook(id.into())).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn webhooks_that_always_fail_do_not_lock_out_user_requests() {
    let breaker = CircuitBreaker::builder(&rt()).build().unwrap();
    let policy = patient(&rt(), &breaker).unwrap();
    let users = Policy::builder(&rt()).breaker(&breaker).build().unwrap();
    RECEIVER.poison(Fault::Fail, 1..=5);
    let webhooks = join_all((1..=5).map(|event| policy.run(move |_| send_webhook(event))));
    let requests = impatient(10 * MINUTE, async |_| users.run(|_| send_webhook(0)).await);

    let tally = tokio::select! {
        visits = requests => visits.arrived(..),
        results = webhooks => panic!("the webhooks should still be retried: {results:?}"),
    };
    assert!(tally.served >= 480, "{tally:?}");
}

#[tokio::test(start_paused = true)]
async fn items_that_always_fail_harm_no_others() {
    let policy = policy();
    assert_survives_bad_items(RECEIVER, async |id| policy.run(|_| send_webhook(id.into())).await)
        .await;
}
