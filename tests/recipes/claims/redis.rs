//! Crashes, outages and trimming, according to "Leases", "Shared limits" and "Redis Streams".

use std::time::Duration;

use mtaio::lease::{Lease, Once};
use mtaio::limit::Rate;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_redis::RedisNode;
use mtaio_redis::limit::SharedRateLimiter;
use mtaio_redis::stream::{Consumer, Entry};
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_test::ms;

use crate::support::{MINUTE, SECOND};

fn start_server(rt: &Sim) -> (Net, Redis) {
    let net = Net::new(rt);
    net.set_all_links(Link::new().latency(ms(10)));
    let server = Redis::new(rt);
    server.listen(&net.host("redis"), 6379).unwrap();
    (net, server)
}

fn connect(host: &Host) -> RedisNode {
    RedisNode::builder("redis://redis".parse().unwrap()).connect(host).unwrap()
}

#[test]
fn a_crashed_waiter_delays_a_takeover_until_it_loses_its_place() {
    let slowest = (0..10).map(takeover_after_a_waiter_crashes).max().unwrap();
    assert!((SECOND..=ms(2_500)).contains(&slowest), "{slowest:?}");
}

fn takeover_after_a_waiter_crashes(seed: u64) -> Duration {
    Sim::run(seed, async |rt| {
        let (net, _server) = start_server(&rt);
        let acquire = |name| {
            let host = net.host(name);
            let lease = Lease::builder(&connect(&host), "invoices").build(&host).unwrap();
            host.spawn(async move { lease.acquire().await.unwrap() })
        };
        let leader = acquire("one").await.unwrap();
        let _first_waiter = acquire("two");
        rt.sleep(SECOND).await;
        let second_waiter = acquire("three");
        rt.sleep(3 * SECOND).await;

        net.host("two").crash();
        leader.release().await;
        let released = rt.now();
        let _next_leader = second_waiter.await.unwrap();
        rt.now() - released
    })
}

#[test]
fn a_cancelled_claim_can_keep_the_id_from_everyone() {
    Sim::run(0, async |rt| {
        let (net, _server) = start_server(&rt);
        let host = net.host("one");
        let reports = Once::builder(&connect(&host), "reports").build(&host).unwrap();
        reports.claim("monday").await.unwrap().unwrap();

        // The request reaches the server, but its caller is gone before the reply.
        timeout(&rt, ms(15), reports.claim("tuesday")).await.unwrap_err();
        rt.sleep(MINUTE).await;
        assert!(reports.claim("tuesday").await.unwrap().is_none());
    });
}

#[test]
fn a_shared_limit_resumes_once_its_node_has_reconnected() {
    for seed in 0..5 {
        Sim::run(seed, async |rt| {
            let (net, _server) = start_server(&rt);
            let host = net.host("one");
            let rate = Rate::per_second(100).unwrap();
            let limiter = SharedRateLimiter::builder(&connect(&host), "partner", rate, 10);
            let limiter = limiter.build(&host).unwrap();
            let call_until_admitted = async || {
                while limiter.acquire().await.is_err() {
                    rt.sleep(ms(100)).await;
                }
            };

            net.partition(["one"], ["redis"]);
            timeout(&rt, MINUTE, call_until_admitted()).await.unwrap_err();
            net.heal();
            timeout(&rt, 8 * SECOND, call_until_admitted()).await.unwrap();
        });
    }
}

#[test]
fn an_entry_that_is_trimmed_while_it_awaits_a_retry_leaves_no_dead_letter() {
    Sim::run(0, async |rt| {
        let (net, server) = start_server(&rt);
        let host = net.host("one");
        let orders = Consumer::builder(&connect(&host), "orders", "billing").build(&host).unwrap();
        let bill = async |_: Entry| Err::<(), _>(anyhow::anyhow!("the bank is down"));
        let billing = pipeline::<anyhow::Error>().map_async(Parallel::unordered(1), bill);
        let billing = billing.build().unwrap();
        server.call(&[b"XADD", b"orders", b"*", b"cents", b"1200"]);

        let trim = async {
            while orders.stats().retrying == 0 {
                rt.sleep(ms(10)).await;
            }
            server.call(&[b"XTRIM", b"orders", b"MAXLEN", b"0"]);
            rt.sleep(10 * SECOND).await;
        };
        tokio::select! {
            biased;
            _ = billing.serve(&host, &orders).into_future() => panic!("the run should continue"),
            () = trim => {}
        }

        assert_eq!(orders.stats().trimmed, 1);
        assert_eq!(orders.dead(None, 10).await.unwrap(), []);
    });
}
