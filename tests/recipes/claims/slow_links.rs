//! Slow links, distant servers and slow logins, according to "Redis" and "Jobs".

use std::io;
use std::time::Duration;

use anyhow::Result;
use futures::future::{join, join_all};
use mtaio::cache::{CacheNode, Plain};
use mtaio::lease::Lease;
use mtaio::limit::Rate;
use mtaio::time::timeout;
use mtaio::{CancellationToken, Runtime, RuntimeExt, with_causes};
use mtaio_jobs::{Job, JobQueue};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::limit::{Fallback, SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_redis::{Address, Login, RedisBuilder, RedisNode};
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_test::ms;

use crate::support::{MINUTE, SECOND};

/// Starts a server, and returns a host that reaches it over `link`.
fn host_behind(rt: &Sim, link: Link) -> Result<Host> {
    let net = Net::new(rt);
    net.set_all_links(link);
    Redis::new(rt).listen(&net.host("redis"), 6379)?;
    Ok(net.host("api"))
}

fn node() -> RedisBuilder {
    RedisNode::builder("redis://redis".parse().unwrap())
}

fn megabits(per_second: u64) -> Link {
    Link::new().latency(ms(1)).bandwidth(per_second * 125_000).buffer(1 << 20)
}

fn round_trip(time: Duration) -> Link {
    Link::new().latency(time / 2)
}

/// Returns how many of a limiter's calls fail after a burst of large reads, and whether the leader
/// keeps its lease.
fn neighbors_of_large_values(has_own_node: bool) -> Result<(u32, bool)> {
    Sim::run(0, async |rt| {
        // The simulated server buffers only 32 MiB, so this scales down 1 MB at 100 Mbit/s.
        // Each simulated connection has the whole bandwidth, but two real ones would share it.
        let host = host_behind(&rt, megabits(if has_own_node { 5 } else { 10 }))?;
        let for_values = node().connect(&host)?;
        let for_limits = if has_own_node { node().connect(&host)? } else { for_values.clone() };

        for_values.insert(b"large", &vec![7; 100_000], None).await?;
        let limiter = SharedRateLimiter::builder(&for_limits, "api", Rate::per_second(100)?, 10);
        let limiter = limiter.build(&host)?;
        let leader = Lease::builder(&for_limits, "leader").build(&host)?.acquire().await?;

        let calls = async {
            let mut rejected = 0;
            for _ in 0..200 {
                rejected += u32::from(limiter.acquire().await.is_err());
                rt.sleep(ms(100)).await;
            }
            rejected
        };
        let (rejected, _) = join(calls, join_all((0..200).map(|_| for_values.get(b"large")))).await;
        Ok((rejected, leader.is_valid()))
    })
}

#[test]
fn large_values_block_limits_and_leases_unless_those_have_their_own_node() -> Result<()> {
    let (rejected, is_leading) = neighbors_of_large_values(false)?;
    assert!(rejected > 100 && !is_leading, "{rejected} calls were rejected");
    assert_eq!(neighbors_of_large_values(true)?, (0, true));
    Ok(())
}

/// Returns how many of 48 jobs have run within two minutes on a link of 10 Mbit/s.
fn large_jobs(size: usize, workers: usize) -> Result<u64> {
    Sim::run(0, async |rt| {
        let host = host_behind(&rt, megabits(10))?;
        let builder = JobQueue::<Vec<u8>>::builder("scans").codec(Plain);
        let builder = builder.max_attempts(1).lease(12 * SECOND);
        let queue = builder.build(&host, RedisJobs::new(&node().connect(&host)?))?;
        for id in 0..48 {
            queue.push(&vec![7; size]).id(id).await?;
        }

        let stop = CancellationToken::new();
        let run = queue.run(workers, async |_: Job<Vec<u8>>| anyhow::Ok(()));
        let end = async {
            rt.sleep(2 * MINUTE).await;
            stop.cancel();
        };
        let (report, ()) = join(run.until(&stop).into_future(), end).await;
        Ok(report.succeeded)
    })
}

#[test]
fn large_jobs_run_on_a_slow_link() -> Result<()> {
    for (size, workers) in [(200_000, 16), (200_000, 4), (100, 16)] {
        assert_eq!(large_jobs(size, workers)?, 48, "{size} bytes, {workers} workers");
    }
    Ok(())
}

/// Returns how many jobs of 100 ms are run per second, from a backlog.
fn jobs_per_second(distance: Duration, workers: usize) -> Result<u64> {
    Sim::run(0, async |rt| {
        let host = host_behind(&rt, round_trip(distance))?;
        let store = RedisJobs::new(&node().connect(&host)?);
        let queue = JobQueue::<u64>::builder("mails").build(&host, store)?;
        queue.push_all((0..500).collect::<Vec<_>>().iter().map(|job| queue.push(job))).await?;

        let start = rt.now();
        let run = queue.run(workers, async |job: Job<u64>| {
            // Jobs of equal length would end together, and share one call.
            rt.sleep(ms(50 + *job * 37 % 101)).await;
            anyhow::Ok(())
        });
        let done = run.until_empty().await.into_result()?.succeeded;
        Ok((done as f64 / (rt.now() - start).as_secs_f64()) as u64)
    })
}

#[test]
fn a_distant_store_adds_up_to_two_round_trips_to_each_job() -> Result<()> {
    assert!(jobs_per_second(ms(1), 8)? >= 50);
    assert!(jobs_per_second(ms(80), 8)? < 40);
    // 50 jobs per second, times 100 ms and two round trips.
    assert!(jobs_per_second(ms(80), 13)? >= 50);
    assert!(jobs_per_second(ms(200), 25)? >= 50);
    Ok(())
}

/// Returns whether the first calls of a limiter and of a lease succeed, each on a new connection.
fn first_calls(distance: Duration, limit: Option<Duration>) -> Result<[bool; 2]> {
    Sim::run(0, async |rt| {
        let host = host_behind(&rt, round_trip(distance))?;
        let rate = Rate::per_second(100)?;
        let mut limiter = SharedRateLimiter::builder(&node().connect(&host)?, "api", rate, 10);
        let mut lease = Lease::builder(&node().connect(&host)?, "leader");
        if let Some(limit) = limit {
            limiter = limiter.timeout(limit);
            lease = lease.timeout(limit);
        }

        let is_admitted = limiter.build(&host)?.acquire().await.is_ok();
        Ok([is_admitted, lease.build(&host)?.try_acquire().await.is_ok()])
    })
}

#[test]
fn limiters_and_leases_need_a_timeout_of_five_round_trips() -> Result<()> {
    assert_eq!(first_calls(ms(80), None)?, [true, true]);
    assert_eq!(first_calls(ms(150), None)?, [false, true]);
    assert_eq!(first_calls(ms(300), None)?, [false, false]);
    for distance in [ms(150), ms(300)] {
        assert_eq!(first_calls(distance, Some(5 * distance))?, [true, true]);
    }
    Ok(())
}

#[test]
fn a_slow_token_fails_each_connect_and_a_cached_one_does_not() -> Result<()> {
    Sim::run(0, async |rt| {
        let host = host_behind(&rt, round_trip(ms(2)))?;
        let timer = rt.clone();
        let fetch = async move |_: Address| {
            timer.sleep(ms(1_500)).await;
            io::Result::Ok(Login::new("default", "token"))
        };

        let error = node().login(fetch).connect(&host)?.ping().await.unwrap_err();
        let text = with_causes(&error);
        assert!(text.contains("`login`") && text.contains("`connect_timeout`"), "{text}");

        let login = async |_: Address| io::Result::Ok(Login::new("default", "token"));
        Ok(node().login(login).connect(&host)?.ping().await?)
    })
}

/// According to "Paused processes".
#[test]
fn only_max_wait_ends_an_acquire_whose_thread_keeps_being_blocked() -> Result<()> {
    type Setting = fn(SharedConcurrencyLimiter) -> SharedConcurrencyLimiter;
    let cases: [(Duration, Setting, bool); 4] = [
        (ms(700), |limiter| limiter, true),
        (ms(1_200), |limiter| limiter, false),
        (ms(1_200), SharedConcurrencyLimiter::without_waiting, false),
        (ms(1_200), |limiter| limiter.max_wait(20 * SECOND).unwrap(), true),
    ];
    for (case, (blocked_for, setting, ends)) in cases.into_iter().enumerate() {
        Sim::run(0, async |rt| {
            let host = host_behind(&rt, round_trip(ms(2)))?;
            let builder = SharedConcurrencyLimiter::builder(&node().connect(&host)?, "exports", 4);
            let limiter = builder.ttl(SECOND).fallback(Fallback::Admit).build(&host)?;
            drop(limiter.acquire().await?);
            rt.sleep(MINUTE).await;

            let acquire = host.spawn(async move { setting(limiter).acquire().await.map(drop) });
            let timer = rt.clone();
            let _blocker = rt.spawn(async move {
                loop {
                    timer.sleep(ms(1)).await;
                    host.stall(blocked_for);
                    timer.sleep(blocked_for).await;
                }
            });
            let outcome = timeout(&rt, 2 * MINUTE, acquire).await;
            assert_eq!(outcome.is_ok(), ends, "case {case}: {outcome:?}");
            anyhow::Ok(())
        })?;
    }
    Ok(())
}
