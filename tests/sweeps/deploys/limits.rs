//! The rows about shared limits, leases and claims, on a simulated Redis.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use mtaio::Runtime;
use mtaio::lease::{Lease, Once};
use mtaio::limit::{Rate, RateSettings};
use mtaio_redis::RedisNode;
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_sim::net::{Host, Link};
use mtaio_sim::redis::Redis;
use mtaio_test::ms;

use super::fleet::{Fleet, Release, SECOND, Sweep, service};
use super::journal::{Fault, Outcome};
use crate::support::MINUTE;

pub(super) fn on_redis(scenario: impl AsyncFn(&mut Fleet) -> Result<()>) -> Outcome {
    Sweep::in_memory().run(async |fleet| {
        fleet.net.set_all_links(Link::new().latency(ms(1)));
        Redis::new(&fleet.sim).listen(&fleet.net.host("redis"), 6379)?;
        scenario(fleet).await
    })
}

pub(super) fn connect(host: &Host) -> Result<RedisNode> {
    Ok(RedisNode::builder("redis://redis".parse()?).connect(host)?)
}

/// Calls as often as the limiter allows. Each request applies the current `burst`.
fn busy_caller(name: &'static str, per_second: u32, burst: &Rc<Cell<u32>>) -> Release {
    let burst = Rc::clone(burst);
    Rc::new(move |process| {
        let rate = Rate::per_second(per_second)?;
        let limiter = SharedRateLimiter::builder(&connect(&process.host)?, name, rate, burst.get());
        let limiter = limiter.build(&process.host)?;

        let caller = process.clone();
        let tokens = limiter.clone();
        process.spawn(Box::pin(async move {
            while let Some(token) = caller.stop.run_until_cancelled(tokens.acquire()).await {
                token?;
                caller.perform(0, "call").await;
            }
            Ok(())
        }));

        let burst = Rc::clone(&burst);
        Ok(service(async move |_| Ok(limiter.apply(&RateSettings { rate, burst: burst.get() })?)))
    })
}

fn rate_limited(name: &'static str, per_second: u32, burst: u32) -> Release {
    busy_caller(name, per_second, &Rc::new(Cell::new(burst)))
}

/// Makes two concurrent calls of a second each, as far as the limiter allows.
fn concurrency_limited(name: &'static str, permits: u32) -> Release {
    Rc::new(move |process| {
        let limiter = SharedConcurrencyLimiter::builder(&connect(&process.host)?, name, permits);
        let limiter = limiter.build(&process.host)?;
        for _ in 0..2 {
            let caller = process.clone();
            let limiter = limiter.clone();
            process.spawn(Box::pin(async move {
                while let Some(permit) = caller.stop.run_until_cancelled(limiter.acquire()).await {
                    let _permit = permit?;
                    caller.perform_for(0, "call", SECOND).await;
                }
                Ok(())
            }));
        }
        Ok(service(async |_| Ok(())))
    })
}

/// Checks the calls per second of all instances: before, during and after a canary.
fn assert_rates(old: &Release, canary: &Release, expected: [usize; 3]) {
    on_redis(async |fleet| {
        fleet.start(old).await?;
        for (release, expected) in [old, canary, old].into_iter().zip(expected) {
            fleet.replace(0, release).await?;
            fleet.idle(14 * SECOND).await?;

            let before = fleet.journal.times("call").len();
            fleet.idle(10 * SECOND).await?;
            let calls = fleet.journal.times("call").len() - before;
            ensure!(calls.abs_diff(10 * expected) <= 3, "{calls} calls, expected {expected}/s");
        }
        Ok(())
    });
}

#[test]
fn the_lowest_limit_applies_to_all_even_if_only_a_canary_has_it() {
    assert_rates(&rate_limited("partner", 3, 1), &rate_limited("partner", 1, 1), [3, 1, 3]);
    assert_rates(&rate_limited("partner", 2, 1), &rate_limited("partner", 4, 1), [2, 2, 2]);
    assert_rates(&concurrency_limited("jobs", 3), &concurrency_limited("jobs", 1), [3, 1, 3]);
}

#[test]
fn another_name_doubles_a_limit() {
    assert_rates(&rate_limited("partner", 2, 1), &rate_limited("vendor", 2, 1), [2, 4, 2]);
    assert_rates(&concurrency_limited("jobs", 2), &concurrency_limited("work", 2), [2, 4, 2]);
}

/// Returns the longest time without a call, up to now.
fn longest_pause(fleet: &Fleet) -> Duration {
    let mut times = Vec::from_iter(fleet.journal.times("call").iter().map(|time| time.start));
    times.push(fleet.sim.now());
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
}

#[test]
fn a_lower_burst_stops_a_busy_limiter_until_the_difference_is_earned_back() {
    on_redis(async |fleet| {
        fleet.start(&rate_limited("partner", 2, 130)).await?;
        fleet.replace(0, &rate_limited("partner", 2, 10)).await?;
        fleet.idle(2 * MINUTE).await?;

        let pause = longest_pause(fleet);
        ensure!((55 * SECOND..62 * SECOND).contains(&pause), "{pause:?}, expected 120 / 2 s");
        Ok(())
    });
}

#[test]
fn a_burst_that_is_lowered_in_small_steps_causes_short_pauses() {
    on_redis(async |fleet| {
        let burst = Rc::new(Cell::new(130));
        fleet.start(&busy_caller("partner", 2, &burst)).await?;
        while burst.get() > 10 {
            burst.set(burst.get() - 4);
            fleet.serve(1).await?;
            fleet.idle(6 * SECOND).await?;
        }

        // The usual half second between two calls is part of it.
        let pause = longest_pause(fleet);
        ensure!(pause < 3 * SECOND, "{pause:?}, expected 4 / 2 s");
        Ok(())
    });
}

#[test]
fn a_lower_rate_causes_no_pause() {
    on_redis(async |fleet| {
        let old = rate_limited("partner", 4, 130);
        fleet.deploy(&[old, rate_limited("partner", 2, 130)]).await?;

        let pause = longest_pause(fleet);
        ensure!(pause < 2 * SECOND, "{pause:?}");
        Ok(())
    });
}

#[test]
fn a_quiet_limiter_can_lower_its_burst() {
    let quiet_caller = |burst| -> Release {
        Rc::new(move |process| {
            let node = connect(&process.host)?;
            let limiter = SharedRateLimiter::builder(&node, "partner", Rate::per_second(2)?, burst);
            let limiter = limiter.build(&process.host)?.without_waiting();
            let process = process.clone();
            Ok(service(async move |request| {
                process.expect(request, "call");
                limiter.acquire().await?;
                process.perform(request, "call").await;
                Ok(())
            }))
        })
    };
    on_redis(async |fleet| fleet.deploy(&[quiet_caller(130), quiet_caller(10)]).await)
        .assert_safe();
}

fn leader(name: &'static str, ttl: Duration) -> Release {
    Rc::new(move |process| {
        let lease = Lease::builder(&connect(&process.host)?, name).ttl(ttl).build(&process.host)?;
        let leader = process.clone();
        process.spawn(Box::pin(async move {
            while let Some(held) = leader.stop.run_until_cancelled(lease.acquire()).await {
                let held = held?;
                held.run(leader.perform_for(0, "lead", 4 * SECOND)).await?;
                held.release().await;
            }
            Ok(())
        }));
        Ok(service(async |_| Ok(())))
    })
}

#[test]
fn a_lease_has_one_holder_with_another_ttl_but_not_with_another_name() {
    let overlaps = |new: Release| {
        let outcome = on_redis(async |fleet| {
            fleet.deploy(&[leader("invoices", 10 * SECOND), Rc::clone(&new)]).await?;
            ensure!(fleet.journal.times("lead").len() > 10, "there should be leaders");
            Ok(())
        });
        outcome.overlaps
    };
    assert_eq!(overlaps(leader("invoices", 3 * SECOND)), 0);
    assert!(overlaps(leader("billing", 10 * SECOND)) > 0);
}

/// Each request claims its own id, and an earlier one again.
fn claimant(name: &'static str, ttl: Duration) -> Release {
    Rc::new(move |process| {
        let once = Once::builder(&connect(&process.host)?, name).ttl(ttl).build(&process.host)?;
        let process = process.clone();
        Ok(service(async move |request| {
            process.expect(request, "mail");
            for id in [request, request.saturating_sub(5)] {
                if once.claim(&id.to_string()).await?.is_some() {
                    process.perform(id, "mail").await;
                }
            }
            Ok(())
        }))
    })
}

#[test]
fn a_claim_holds_with_another_ttl_but_not_with_another_name() {
    let deploy = |new: Release| {
        on_redis(async |fleet| fleet.deploy(&[claimant("mails", MINUTE), Rc::clone(&new)]).await)
    };
    deploy(claimant("mails", 15 * SECOND)).assert_safe();
    deploy(claimant("letters", MINUTE)).assert_has(Fault::Repeated, "mail");
}

#[test]
fn a_claim_keeps_the_ttl_that_it_was_made_with() {
    let outcome = on_redis(async |fleet| {
        let old = claimant("mails", 15 * SECOND);
        let new = claimant("mails", 60 * MINUTE);
        fleet.start(&old).await?;
        fleet.replace_all(&new).await?;
        fleet.idle(MINUTE).await?;
        fleet.serve(5).await
    });
    outcome.assert_has(Fault::Repeated, "mail");
}
