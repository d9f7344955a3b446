//! Permits and costs last as long as the stream.

use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use mtaio::keyed::InUse;
use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, Limiter, Rate, RateLimiter,
    ResourceLimiter,
};
use mtaio::policy::{CircuitBreaker, Cost, Hedge, Policy};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{WORKER, done_or_dropped, in_virtual_time, on_every_real_runtime, survives};

use super::*;

in_virtual_time!(seeds = 10; no_more_streams_are_open_than_the_limit);
on_every_real_runtime!(no_more_streams_are_open_than_the_limit);

async fn no_more_streams_are_open_than_the_limit<R: Runtime>(rt: R) {
    const SCRIPTS: [Script; 4] =
        [&[Item(1), Wait(2), Item(2)], &[Wait(1), Item(1), Wait(1), Fail], STALLS, &[Wait(1)]];
    let permits = ConcurrencyLimiter::new(&rt, 8).unwrap();
    let policy = Policy::builder(&rt).idle_timeout(ms(3));
    let limited: Streams = policy.concurrency_limit(&permits).build().unwrap();
    let unlimited: Streams = Policy::builder(&rt).idle_timeout(ms(3)).build().unwrap();
    for endpoints in [None, Some(endpoints(&rt, 1, &permits))] {
        let server = Server::new(&rt);
        let callers = (0..100).map(|caller| {
            let (server, endpoints) = (server.clone(), endpoints.clone());
            let (limited, unlimited) = (limited.clone(), unlimited.clone());
            rt.spawn(async move {
                let scripts = [SCRIPTS[caller % 4]];
                let mut reply = match &endpoints {
                    Some(endpoints) => server.call_at(endpoints, &unlimited, &scripts).await,
                    None => server.call(&limited, &scripts).await,
                }
                .unwrap();
                // A reply that has ended is kept, since that must not hold its permit.
                (caller % 5 != 0).then_some(())?;
                read(&mut reply).await;
                Some(reply)
            })
        });
        let replies = join_all(callers).await;
        assert!(replies.iter().all(Result::is_ok));
        assert_eq!((server.requests(), server.open.now(), permits.stats().in_use), (100, 0, 0));
        assert!(server.open.most() <= 8, "{} were open", server.open.most());
        assert!(server.open.most() == 8 || mtaio_test::is_real_time());
    }
}

/// Endpoints that share `permits`.
fn endpoints<P: Limiter + Clone>(rt: &impl Runtime, count: usize, permits: &P) -> Endpoints<usize> {
    let permits = permits.clone();
    let endpoints = Endpoints::least_busy(0..count);
    endpoints.configure(move |_, one| Ok(one.concurrency_limit(&permits))).build(rt).unwrap()
}

/// Too slow to refill during a test.
fn daily() -> Rate {
    Rate::new(1, Duration::from_hours(24)).unwrap()
}

fn used(tokens: &RateLimiter) -> u32 {
    1_000 - tokens.stats().available
}

#[test]
fn dropping_at_every_await_leaks_no_permit_or_reservation() {
    survives(|rt| async move {
        let server = Server::new(&rt);
        let permits = [(); 2].map(|()| ConcurrencyLimiter::new(&rt, 2).unwrap());
        let tokens = [(); 2].map(|()| RateLimiter::new(&rt, daily(), 1_000).unwrap());
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let policy = Policy::builder(&rt).retry(retry()).hedge(Hedge::after(ms(5)).unwrap());
        let policy = policy.breaker(&breaker).concurrency_limit(&permits[0]).cost_limit(&tokens[0]);
        let policy: Streams = policy.idle_timeout(ms(50)).build().unwrap();
        let (own_permits, own_tokens) = (permits[1].clone(), tokens[1].clone());
        let endpoints = Endpoints::in_order(0..3_usize).configure(move |_, one| {
            Ok(one.concurrency_limit(&own_permits).cost_limit(&own_tokens))
        });
        let endpoints = endpoints.build(&rt).unwrap();

        // The worker has to queue for each of its permits.
        let taken = [2, 4].map(ms).into_iter().zip(&permits).map(|(time, permits)| {
            let (permits, release) = (permits.clone(), rt.sleep(time));
            let taken = [(); 2].map(|()| permits.try_acquire_owned().unwrap());
            rt.spawn(async move { (release.await, drop(taken)) })
        });
        let taken: Vec<_> = taken.collect();
        let (source, providers) = (server.clone(), endpoints.clone());
        let worker = rt.spawn_named(WORKER, async move {
            let scripts: [Script; 3] = [&[Fail], &[Hang], &[Wait(1), Item(1), Wait(1), Item(100)]];
            let cost = Cost::new(400);
            let open = async |index: Arc<usize>, _| Ok(source.source(scripts[*index]));
            let reply = providers.run_stream(&policy.with_cost(&cost), open).await.unwrap();
            cost.settle_by_ref(*reply.try_collect::<Vec<_>>().await.unwrap().last().unwrap());
        });
        let is_done = done_or_dropped(worker.await).is_some();
        join_all(taken).await;

        // The first request's error is free.
        let paying = server.requests().saturating_sub(1) as u32;
        let charged = 400 * paying - if is_done { 300 } else { 0 };
        assert_eq!(tokens.each_ref().map(used), [charged; 2]);
        assert_eq!(permits.map(|one| (one.stats().in_use, one.stats().waiting)), [(0, 0); 2]);
        assert!(endpoints.stats().endpoints.iter().all(|one| one.in_flight == 0));
        assert_eq!(server.open.now(), 0);
    });
}

#[test]
fn a_stream_that_is_never_polled_holds_its_permit_until_it_is_dropped() {
    Sim::run(0, async |rt| {
        let (server, permits) = (Server::new(&rt), ConcurrencyLimiter::new(&rt, 1).unwrap());
        let policy = Policy::builder(&rt).concurrency_limit(&permits).idle_timeout(ms(5));
        let policy = policy.build().unwrap();
        let reply = server.call(&policy, &[STALLS]).await.unwrap();
        rt.sleep(ms(1_000)).await;
        assert_eq!(permits.stats().in_use, 1);
        assert!(policy.is_in_use(), "`PerKey` must not evict it");
        drop(reply);
        assert_eq!((permits.stats().in_use, policy.is_in_use()), (0, false));

        let _empty = server.call(&policy, &[&[]]).await.unwrap();
        assert_eq!(permits.stats().in_use, 0);
    });
}

#[test]
fn a_call_that_an_inner_stage_rejects_is_refunded() {
    Sim::run(0, async |rt| {
        let rate = RateLimiter::new(&rt, daily(), 1_000).unwrap();
        let resource = ResourceLimiter::new(ConcurrencyLimiter::new(&rt, 1).unwrap(), rate.clone());
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        breaker.force_open();
        let policy = Policy::builder(&rt).concurrency_limit(&resource).breaker(&breaker);
        let policy = policy.build().unwrap();
        assert!(Server::new(&rt).call(&policy, &[WHOLE]).await.unwrap_err().is_refused());
        assert_eq!((used(&rate), resource.concurrency().stats().in_use), (0, 0));
    });
}

#[test]
fn least_busy_counts_open_streams() {
    Sim::explore(Explore::new().seeds(0..5), async |rt| {
        let (server, policy) = (Server::new(&rt), Policy::builder(&rt).build().unwrap());
        let endpoints = endpoints(&rt, 2, &ConcurrencyLimiter::new(&rt, 100).unwrap());
        let in_flight = || endpoints.stats().endpoints.iter().map(|one| one.in_flight).collect();
        let mut replies = Vec::new();
        for _ in 0..10 {
            replies.push(server.call_at(&endpoints, &policy, &[STALLS; 2]).await.unwrap());
        }
        let open: Vec<_> = in_flight();
        drop(replies);
        assert_eq!([open, in_flight()], [[5, 5], [0, 0]]);
    });
}

#[test]
fn a_cost_can_be_settled_from_inside_the_source() {
    Sim::run(0, async |rt| {
        let (server, tokens) = (Server::new(&rt), RateLimiter::new(&rt, daily(), 1_000).unwrap());
        let policy = Policy::builder(&rt).cost_limit(&tokens).build().unwrap();
        // An item above 9 reports the usage.
        for (script, at_first, at_end) in [
            (&[Item(1), Item(100), Item(70)][..], 400, 100),
            (&[Item(100), Item(1)], 100, 100),
            (&[Item(1), Fail], 400, 400),
        ] {
            let (cost, before) = (Cost::new(400), used(&tokens));
            let settle = |item: &u32| {
                if *item > 9 {
                    cost.settle_by_ref(*item);
                }
            };
            let open = async |_| Ok(server.source(script).inspect_ok(settle));
            let reply = policy.with_cost(&cost).run_stream(open).await.unwrap();
            assert_eq!(used(&tokens) - before, at_first);
            reply.count().await;
            drop(cost);
            assert_eq!(used(&tokens) - before, at_end);
        }
    });
}

#[test]
fn a_policy_with_a_cost_can_wrap_a_streaming_one() {
    Sim::run(0, async |rt| {
        let (server, permits) = (Server::new(&rt), ConcurrencyLimiter::new(&rt, 1).unwrap());
        let tokens = RateLimiter::new(&rt, daily(), 100).unwrap();
        let outer = Policy::builder(&rt).cost_limit(&tokens).build().unwrap();
        let policy = Policy::builder(&rt).concurrency_limit(&permits).build().unwrap();
        let cost = Cost::new(90);
        let call = async |_| server.call(&policy, &[WHOLE]).await;
        let mut reply = outer.with_cost(&cost).run(call).await.unwrap();
        assert_eq!(permits.stats().in_use, 1);
        assert!(tokens.try_acquire_many(11).is_err());
        read(&mut reply).await;
        cost.settle_by_ref(30);
        assert!(tokens.try_acquire_many(70).is_ok());
    });
}

#[test]
fn an_adaptive_limiter_learns_the_time_to_the_first_item() {
    Sim::run(0, async |rt| {
        for has_endpoints in [false, true] {
            let server = Server::new(&rt);
            let adaptive = AdaptiveConcurrency::new(&rt, Adaptation::new().start(10)).unwrap();
            let policy = Policy::builder(&rt).idle_timeout(ms(5_000));
            let policy: Streams = match has_endpoints {
                true => policy.build().unwrap(),
                false => policy.concurrency_limit(&adaptive).build().unwrap(),
            };
            let endpoints = endpoints(&rt, 1, &adaptive);
            let round = async |script: Script| {
                let call = async || {
                    let reply = match has_endpoints {
                        true => server.call_at(&endpoints, &policy, &[script]).await,
                        false => server.call(&policy, &[script]).await,
                    };
                    read(&mut reply.unwrap()).await
                };
                join_all((0..adaptive.limit()).map(|_| call())).await;
            };
            round(&[Wait(10), Item(1), Wait(1)]).await;
            round(&[Wait(10), Item(1), Wait(4_000), Item(2)]).await;
            let stats = adaptive.stats();
            assert_eq!((stats.latency, stats.raised, stats.lowered), (Some(ms(10)), 2, 0));

            // Too few to complete a round, which would make their timeouts outdated.
            for _ in 0..3 {
                let reply = match has_endpoints {
                    true => server.call_at(&endpoints, &policy, &[STALLS]).await,
                    false => server.call(&policy, &[STALLS]).await,
                };
                read(&mut reply.unwrap()).await;
            }
            assert_eq!(adaptive.stats().lowered, 1, "an idle timeout should count as overload");
        }
    });
}
