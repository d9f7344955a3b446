//! A second request when the first is slow.

use super::{ms, rt, timed};
use crate::support::sweeps::assert_survives_callers;
use crate::support::{Fault, SECOND, Service, finish};

recipe!("examples/recipes/policy_hedge.rs", search);

const INDEX: Service = Service("index");

async fn search(_query: &str) -> io::Result<u32> {
    INDEX.call(0).await.map(|()| 42).map_err(io::Error::other)
}

#[tokio::test(start_paused = true)]
async fn a_quick_call_is_sent_once() {
    INDEX.start_incident(Fault::Delay(ms(40)));
    finish(main()).await.unwrap();
    assert_eq!(INDEX.called().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn each_slow_call_is_overtaken() {
    let policy = policy(&rt()).unwrap();
    INDEX.inject(Fault::Hang, 1..=1);
    INDEX.inject(Fault::Delay(ms(500)), 3..=3);
    for _ in 0..2 {
        let (result, took) = timed(policy.run(|_| search("tea"))).await;
        assert_eq!((result.unwrap(), took), (42, ms(50)));
    }
    assert_eq!((INDEX.called().len(), INDEX.succeeded().len()), (4, 2));
}

#[tokio::test(start_paused = true)]
async fn the_first_call_still_wins_if_the_second_fails() {
    INDEX.inject(Fault::Delay(ms(500)), 1..=1);
    INDEX.inject(Fault::Fail, 2..=2);
    finish(main()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn it_times_out_if_both_calls_hang() {
    let policy = policy(&rt()).unwrap();
    INDEX.inject(Fault::Hang, 1..=2);
    let (result, took) = timed(policy.run(|_| search("tea"))).await;
    assert!(result.unwrap_err().elapsed().is_some());
    assert_eq!(took, ms(1_050));
    assert_eq!(policy.run(|_| search("tea")).await.unwrap(), 42);
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let policy = policy(&rt()).unwrap();
    assert_survives_callers(INDEX, SECOND, async |_| policy.run(|_| search("tea")).await).await;
}
