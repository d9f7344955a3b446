//! A retry loop in a method that takes `&mut self`.

use mtaio::error::is_timed_out;
use mtaio::time::Deadline;

use super::{rt, timed};
use crate::support::callers::leave_at;
use crate::support::{Fault, SECOND, Service, finish};

recipe!("examples/recipes/retry_own_loop.rs", send);

const DATABASE: Service = Service("database");

async fn send(_connection: &mut Connection, _sql: &str) -> anyhow::Result<u32> {
    DATABASE.call(0).await.map(|()| 3)
}

#[tokio::test(start_paused = true)]
async fn errors_and_a_hang_are_retried() {
    DATABASE.inject(Fault::Fail, 1..=2);
    DATABASE.inject(Fault::Hang, 3..=3);
    finish(tokio::spawn(main())).await.unwrap().unwrap();
    assert_eq!(DATABASE.called().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn each_query_has_its_own_attempts() {
    let mut client = Client { rt: rt(), connection: Connection };
    for (fault, attempts) in [(Fault::Fail, 4), (Fault::Reject, 1), (Fault::Hang, 4)] {
        let before = DATABASE.called().len();
        DATABASE.start_incident(fault);
        finish(client.query("")).await.unwrap_err();
        assert_eq!(DATABASE.called().len() - before, attempts, "{fault:?}");

        DATABASE.recover();
        assert_eq!(client.query("").await.unwrap(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn it_ends_at_the_deadline_of_its_caller() {
    DATABASE.start_incident(Fault::Hang);
    let (result, took) = timed(Deadline::after(&rt(), SECOND).attach(main())).await;
    assert!(is_timed_out(result.unwrap_err().as_ref()));
    assert_eq!((DATABASE.called().len(), took), (1, SECOND));
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_at_any_await_uses_no_attempts_of_the_next() {
    let mut client = Client { rt: rt(), connection: Connection };
    DATABASE.start_incident(Fault::Hang);
    for nth in 1.. {
        let has_finished = leave_at(nth, client.query("")).await.is_some();
        let before = DATABASE.called().len();
        finish(client.query("")).await.unwrap_err();
        assert_eq!(DATABASE.called().len() - before, 4, "after await {nth}");
        if has_finished {
            break;
        }
    }
}
