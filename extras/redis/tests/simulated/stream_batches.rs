//! What a consumer fetches, and how the errors of its stages reach it.

use std::time::Duration;

use futures_util::future::join;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::{CancellationToken, GiveUp, RetryAfter, RuntimeExt};
use mtaio_redis::stream::{Consumer, Entry, Start};
use mtaio_sim::Sim;
use mtaio_sim::net::Link;
use mtaio_test::ms;

use super::streams::{node, orders, publish, start};

/// Serves the stream with 32 workers while `meanwhile` runs.
async fn serve(
    rt: &Sim,
    orders: &Consumer,
    work: fn(&Entry) -> anyhow::Result<()>,
    meanwhile: impl Future<Output = ()>,
) {
    let stop = CancellationToken::new();
    let billing = pipeline::<anyhow::Error>()
        .map_async(Parallel::unordered(32), async move |entry: Entry| work(&entry));
    let billing = billing.build().unwrap();
    let (report, ()) = join(billing.serve(rt, orders).until(&stop).into_future(), async {
        meanwhile.await;
        stop.cancel();
    })
    .await;
    assert!(report.error.is_none(), "{report:?}");
}

#[test]
fn a_round_trip_fetches_as_many_entries_as_there_is_room_for() {
    Sim::run(0, |rt| async move {
        let (net, redis) = start(&rt);
        net.set_all_links(Link::new().latency(ms(10)));
        (0..400).for_each(|number| drop(publish(&redis, number, number)));
        let orders = orders(&node(&rt, &net.host("a"))).build(&rt).unwrap();
        serve(&rt, &orders, |_| Ok(()), rt.sleep(Duration::from_secs(1))).await;
        assert_eq!(orders.stats().finished, 400);
    });
}

#[test]
fn give_up_and_retry_after_work_through_anyhow() {
    Sim::run(0, |rt| async move {
        let (net, redis) = start(&rt);
        (0..2).for_each(|number| drop(publish(&redis, number, number)));
        let orders = orders(&node(&rt, &net.host("a"))).build(&rt).unwrap();
        let work = |entry: &Entry| match (entry.text("number")?, entry.attempt()) {
            ("0", _) => Err(GiveUp::new("malformed").into()),
            (_, 1) => Err(RetryAfter::new(Duration::from_secs(10), "busy").into()),
            _ => Ok(()),
        };
        let counts = || [orders.stats().given_up, orders.stats().failed, orders.stats().finished];
        serve(&rt, &orders, work, async {
            rt.sleep(Duration::from_secs(9)).await;
            assert_eq!(counts(), [1, 1, 0]);
            rt.sleep(Duration::from_secs(3)).await;
            assert_eq!(counts(), [1, 1, 1]);
        })
        .await;
    });
}

/// Another instance has created the group, and this one has not read an entry yet.
#[test]
fn start_next_skips_nothing_if_the_stream_or_group_is_lost_before_the_first_read() {
    for loss in [&[&b"FLUSHALL"[..]][..], &[b"XGROUP", b"DESTROY", b"orders", b"billing"]] {
        Sim::run(0, |rt| async move {
            let (net, redis) = start(&rt);
            publish(&redis, 0, 0);
            redis.call(&[b"XGROUP", b"CREATE", b"orders", b"billing", b"$"]);
            let orders = orders(&node(&rt, &net.host("a"))).start(Start::Next);
            let orders = orders.build(&rt).unwrap();
            serve(&rt, &orders, |_| Ok(()), async {
                rt.sleep(Duration::from_secs(1)).await;
                redis.call(loss);
                (1..4).for_each(|number| drop(publish(&redis, number, number)));
                rt.sleep(Duration::from_secs(1)).await;
            })
            .await;
            assert_eq!(orders.stats().finished, 3);
        });
    }
}
