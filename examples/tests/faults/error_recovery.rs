use futures::future::join_all;
use mtaio::time::Deadline;

use crate::service::Capacity;
use crate::support::{
    Caller, Fault, MINUTE, SECOND, Service, call, elapsed, printed, simulate, sleep,
};

example!("error_recovery");

const ORDERS: Service = Service("the order service");

async fn fetch_status(order: u32, _attempt: u32) -> Result<&'static str, OrderError> {
    match call(ORDERS, order).await {
        Ok(()) => Ok("shipped"),
        Err(error) if error.is::<mtaio::GiveUp>() => Err(OrderError::NotFound(order)),
        Err(_) => Err(OrderError::Unavailable),
    }
}

#[test]
fn passing_errors_are_retried_with_a_backoff_that_starts_over_for_each_order() {
    simulate(async |rt| {
        ORDERS.inject(Fault::Fail, 1..=2);
        ORDERS.inject(Fault::Fail, 5..=6);
        run(rt).await.unwrap();

        assert_eq!(ORDERS.called(), [1, 1, 1, 2, 3, 3, 3]);
        assert_eq!(printed("status: ").len(), 3);
        assert!(!elapsed().is_zero() && elapsed().as_millis() <= 2 * (50 + 100), "{:?}", elapsed());
    });
}

#[test]
fn a_permanent_error_is_not_retried() {
    simulate(async |rt| {
        ORDERS.inject(Fault::Reject, 1..=1);
        ORDERS.inject(Fault::Reject, 3..=3);
        run(rt).await.unwrap();

        assert_eq!(ORDERS.called(), [1, 2, 3]);
        let expected = [1, 3].map(|order| format!("1: order {order} was not found"));
        assert_eq!(printed("giving up after attempt "), expected);
    });
}

#[test]
fn tasks_that_hang_time_out_and_release_their_slots() {
    simulate(async |rt| {
        // As many as there are permits.
        ORDERS.inject(Fault::Hang, 1..=8);
        run(rt).await.unwrap();

        assert_eq!(printed("giving up after attempt 3: ").len(), 2);
        assert_eq!(ORDERS.succeeded(), [3]);
        assert!((240 * SECOND..241 * SECOND).contains(&elapsed()), "{:?}", elapsed());
    });
}

#[test]
fn all_calls_succeed_again_after_a_spike() {
    simulate(async |rt| {
        // It can handle two calls a second.
        ORDERS.set_capacity(Capacity { concurrency: 8, latency: 4 * SECOND });
        let orders = Orders::new(rt).unwrap();
        let call = async |arrival: Duration| {
            sleep(arrival).await;
            (arrival, orders.status(1).await.is_ok())
        };

        // Six calls a second for a minute, and then 80% of the capacity for ten minutes.
        let spike = (0..360).map(|number| number * SECOND / 6);
        let calm = (0..960).map(|number| MINUTE + number * SECOND * 5 / 8);
        let results = join_all(spike.chain(calm).map(call)).await;

        let failures = results.into_iter().filter(|(_, is_ok)| !is_ok);
        let (last_failure, _) = failures.max().expect("the spike should overload the service");
        // The backlog shrinks only by the spare 20% of the capacity.
        assert!(last_failure < 4 * MINUTE, "a call still failed at {last_failure:?}");
    });
}

#[test]
fn a_caller_that_leaves_cancels_its_task_and_its_retries() {
    simulate(async |rt| {
        ORDERS.start_incident(Fault::Delay(3 * SECOND));
        assert!(!Caller::Leaves.is_served(run(rt)).await);
        sleep(MINUTE).await;

        assert_eq!(ORDERS.called(), [1]);
        assert!(ORDERS.succeeded().is_empty());
    });
}

#[test]
fn nothing_is_retried_after_the_deadline() {
    simulate(async |rt| {
        ORDERS.start_incident(Fault::Hang);
        Deadline::after(&rt, 2 * SECOND).attach(run(rt)).await.unwrap();

        assert_eq!(printed("giving up after attempt 1: ").len(), 3);
        assert_eq!(elapsed(), 2 * SECOND);
    });
}
