//! Four instances that share a rate limit, on a simulated Redis.

use std::cell::RefCell;

use futures::FutureExt;
use futures::future::{join_all, select};
use mtaio::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_test::ms;

use crate::support::sweeps::assert_survives_overload;
use crate::support::{Capacity, SECOND, Service};

recipe!("examples/recipes/limit_shared.rs");

const INSTANCES: [&str; 4] = ["one", "two", "three", "four"];

thread_local!(static HOST: RefCell<Option<Host>> = const { RefCell::new(None) });

#[test]
fn the_program_is_admitted_with_and_without_a_server() {
    for has_server in [true, false] {
        Sim::run(0, async |rt| {
            let host = Net::new(&rt).host("laptop");
            if has_server {
                Redis::new(&rt).listen(&host, 6379).unwrap();
            }
            HOST.set(Some(host));
            main().await.unwrap();
        });
    }
}

#[test]
fn the_total_rate_holds_during_and_after_each_outage() {
    Sim::run(0, async |rt| {
        let net = Net::new(&rt);
        net.set_all_links(Link::new().latency(ms(1)));
        Redis::new(&rt).listen(&net.host("redis"), 6379).unwrap();
        let limiters = INSTANCES.map(|host| {
            let host = net.host(host);
            let node = RedisNode::builder("redis://redis".parse().unwrap()).connect(&host);
            partner(&host, &node.unwrap()).unwrap()
        });
        expect_rate(&rt, &limiters, 100).await;

        // Callers that leave before, during or after the round trip don't reduce the later rate.
        let leaving = (0..400).zip(limiters.iter().cycle()).map(|(number, limiter)| {
            select(Box::pin(limiter.acquire()), Box::pin(rt.sleep(ms(number % 50)))).map(drop)
        });
        join_all(leaving).await;
        rt.sleep(SECOND).await;
        expect_rate(&rt, &limiters, 100).await;

        for is_crash in [false, true, false] {
            if is_crash {
                net.host("redis").crash();
            } else {
                net.partition(["redis"], INSTANCES);
            }
            expect_rate(&rt, &limiters, 100).await;
            expect_rate(&rt, &limiters[..1], 25).await;

            if is_crash {
                Redis::new(&rt).listen(&net.host("redis").restart(), 6379).unwrap();
            } else {
                net.heal();
            }
            rt.sleep(10 * SECOND).await;
            // Only the shared limit lets one instance use the whole rate.
            expect_rate(&rt, &limiters[..1], 100).await;
            expect_rate(&rt, &limiters, 100).await;
        }
    });
}

#[test]
fn a_busy_instance_that_stalls_does_not_need_its_fallback() {
    for seed in 0..4 {
        Sim::run(seed, async |rt| {
            let net = Net::new(&rt);
            net.set_all_links(Link::new().latency(ms(1)));
            Redis::new(&rt).listen(&net.host("redis"), 6379).unwrap();
            let host = net.host("one");
            let node = RedisNode::builder("redis://redis".parse().unwrap()).connect(&host);
            let limiter = partner(&host, &node.unwrap()).unwrap();
            limiter.acquire().await.unwrap();

            for _ in 0..2 {
                rt.sleep(SECOND).await;
                let calls = [(); 20].map(|()| {
                    let limiter = limiter.clone();
                    host.spawn(async move { limiter.acquire().await })
                });
                rt.sleep(ms(1) / 2).await;
                host.stall(ms(700));
                assert!(join_all(calls).await.iter().all(|call| matches!(call, Ok(Ok(())))));
            }
            assert_eq!(limiter.stats().fallbacks, 0);
        });
    }
}

#[test]
fn twice_the_rate_is_shed_in_time() {
    const PARTNER: Service = Service("partner");
    Sim::run(0, async |rt| {
        let host = Net::new(&rt).host("laptop");
        Redis::new(&rt).listen(&host, 6379).unwrap();
        let node = RedisNode::builder("redis://localhost".parse().unwrap()).connect(&host);
        let limiter = partner(&host, &node.unwrap()).unwrap();

        let call = async |number| {
            limiter.acquire().await?;
            PARTNER.call_on(&rt, number).await
        };
        let capacity = Capacity { concurrency: 10, latency: ms(100) };
        assert_survives_overload(&rt, PARTNER, capacity, call).await;
    });
}

/// Calls as often as the limiters allow for 5 s, with three callers each.
async fn expect_rate(rt: &Sim, limiters: &[SharedRateLimiter], per_second: usize) {
    let end = rt.now() + 5 * SECOND;
    let callers = limiters.iter().flat_map(|limiter| [limiter; 3]).map(async |limiter| {
        let mut admitted = 0;
        while rt.now() < end {
            limiter.acquire().await.unwrap();
            admitted += usize::from(rt.now() < end);
        }
        admitted
    });
    let admitted: usize = join_all(callers).await.into_iter().sum();

    // It takes 500 ms to notice an outage. The shared bucket and each fallback have a burst, and
    // an instance that switches between them can be a call ahead.
    let expected = 4 * per_second..=5 * per_second + 10 + 11 * limiters.len();
    assert!(expected.contains(&admitted), "expected {expected:?} calls: {admitted}");
}

/// Runs the program on a simulated host, so that `localhost` is in the simulation too.
mod mtaio_tokio {
    use anyhow::Context;

    pub(super) struct Tokio;

    impl Tokio {
        pub(super) fn current() -> anyhow::Result<super::Host> {
            super::HOST.take().context("the test should have set a host")
        }
    }
}
