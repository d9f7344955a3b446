//! A cascade logs the timeouts that its caller doesn't see.

use std::future::pending;
use std::io;

use mtaio::time::{Elapsed, Step, cascade, timeout};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::logged;

const RETRIED: &str =
    "WARN [] a step of a cascade timed out and will be retried step=0 next_limit=20ms";

async fn hang(_: Step) -> io::Result<()> {
    pending().await
}

#[test]
fn each_timeout_before_a_fallback_is_logged() {
    let (lines, _) = logged(async |rt: Sim| {
        let steps = cascade(&rt, [ms(10), ms(20)], hang).unwrap();
        steps.fallback(async |_: Elapsed| Ok(())).await.unwrap();
    });

    let last = "WARN [] the last step of a cascade timed out, so its fallback is used step=1";
    assert_eq!(lines, [RETRIED, last]);
}

#[test]
fn a_timeout_that_the_caller_gets_is_not_logged() {
    let (lines, _) = logged(async |rt: Sim| {
        cascade(&rt, [ms(10), ms(20)], hang).unwrap().await.unwrap_err();

        let cancelled = cascade(&rt, [ms(10), ms(20)], hang).unwrap().into_future();
        timeout(&rt, ms(5), cancelled).await.unwrap_err();
    });
    assert_eq!(lines, [RETRIED]);
}
