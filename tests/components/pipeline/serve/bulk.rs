//! Keyed batches in front of a bulk endpoint that is slow or misbehaves.

use anyhow::anyhow;
use mtaio::pipeline::{Batch, pipeline};
use mtaio::policy::Retry;
use mtaio::{CancellationToken, GiveUp, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::{Queue, assert_conserved};
use crate::pipeline::Record;

/// Serves `queue` until `stop_at`, in batches of 4 per parity. `respond` gets the call's number and
/// items. Returns the time and items of each call.
async fn ship(
    rt: &Sim,
    queue: &Queue,
    stop_at: u64,
    respond: fn(usize, &[u64]) -> Vec<anyhow::Result<()>>,
) -> Vec<(u128, Vec<u64>)> {
    let calls = Record::default();
    let record = calls.clone();
    let clock = rt.clone();
    let began = rt.now();
    let write = async move |items: Vec<u64>| {
        let call = record.all().len();
        record.push(((clock.now() - began).as_millis(), items.clone()));
        respond(call, &items)
    };
    let shipper = pipeline::<anyhow::Error>()
        .batch_each(Batch::size(4).within(ms(100)), write)
        .by_key(usize::MAX, |n| n % 2)
        .retry(
            rt,
            Retry::constant(ms(10)).max_attempts(2).any_error().build().expect("valid settings"),
        )
        .build()
        .expect("valid settings");

    let stop = CancellationToken::new();
    let serving = shipper.serve(rt, queue).until(&stop).drain_within(ms(1));
    let (report, ()) = futures_util::future::join(serving.into_future(), async {
        rt.sleep(ms(stop_at)).await;
        stop.cancel();
    })
    .await;
    assert_conserved(&report);
    calls.all()
}

fn accept(_call: usize, items: &[u64]) -> Vec<anyhow::Result<()>> {
    items.iter().map(|_| Ok(())).collect()
}

#[test]
fn each_batch_has_its_own_timer_and_a_shutdown_flushes_the_rest() {
    Sim::run(0, |rt| async move {
        let queue = Queue::new(&rt, [0]);
        let arrivals = [(30, 1), (50, 2), (50, 4), (50, 6), (60, 8), (140, 3)];
        queue.state().delayed.extend(arrivals.map(|(at, n)| (rt.now() + ms(at), n)));

        let calls = ship(&rt, &queue, 200, accept).await;
        assert_eq!(calls, [(50, vec![0, 2, 4, 6]), (130, vec![1]), (160, vec![8]), (200, vec![3])]);
        assert_eq!(queue.finished(), [0, 1, 2, 3, 4, 6, 8]);
    });
}

#[test]
fn a_truncated_response_acknowledges_nothing() {
    Sim::run(0, |rt| async move {
        let queue = Queue::new(&rt, [0, 2, 4, 6]);
        ship(&rt, &queue, 50, |call, items| accept(call, &items[usize::from(call == 0)..])).await;
        assert_eq!(queue.state().repeated.len(), 4);
        assert_eq!(queue.finished(), [0, 2, 4, 6]);
    });
}

#[test]
fn without_a_sink_only_a_give_up_is_set_aside() {
    Sim::run(0, |rt| async move {
        let queue = Queue::new(&rt, [0, 2, 4, 6]);
        ship(&rt, &queue, 200, |call, items| {
            let result = |n: &u64| match n {
                2 => Err(GiveUp::new("status 400").into()),
                4 if call < 2 => Err(anyhow!("status 429")),
                _ => Ok(()),
            };
            items.iter().map(result).collect()
        })
        .await;
        assert_eq!(queue.finished(), [0, 4, 6]);
        assert!(queue.state().dead[&2].ends_with("status 400"));
    });
}

#[test]
fn a_drain_timeout_during_the_backoff_gives_the_batch_back() {
    Sim::run(0, |rt| async move {
        let queue = Queue::new(&rt, [0, 2, 4, 6]);
        ship(&rt, &queue, 5, |_, items| items.iter().map(|_| Err(anyhow!("down"))).collect()).await;
        assert_eq!(queue.state().given_back, 4);
    });
}
