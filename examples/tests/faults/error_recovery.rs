use mtaio::time::Deadline;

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
        // As many as the executor's limit.
        ORDERS.inject(Fault::Hang, 1..=8);
        run(rt).await.unwrap();

        assert_eq!(printed("giving up after attempt 3: ").len(), 2);
        assert_eq!(ORDERS.succeeded(), [3]);
        assert!((240 * SECOND..241 * SECOND).contains(&elapsed()), "{:?}", elapsed());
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
