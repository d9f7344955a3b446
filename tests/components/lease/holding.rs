//! Holding a lease: renewal, loss and release.

use std::assert_matches;
use std::cell::Cell;
use std::future::pending;

use mtaio::lease::LeaseAction::{Acquire, Release, Renew};
use mtaio::lease::{Lease, LeaseError};
use mtaio::monitor::Registry;
use mtaio::time::Deadline;
use mtaio::{Instant, Retryable, Runtime};
use mtaio_sim::{Explore, Faults, Sim};
use mtaio_test::{Gate, Hooked, Hooks, ms};

use super::store::{Mode, Server};
use super::{SECOND, TTL, is_free, take};

#[test]
fn a_lease_is_renewed_every_third_of_its_ttl_and_retried_after_a_twentieth() {
    Sim::run(0, async |rt| {
        let store = Server::new(&rt).connect();
        let ttl = ms(6_000);
        let held = take(&Lease::builder(&store, "index").ttl(ttl).build(&rt).unwrap()).await;
        let fence = held.fence();

        store.script(&[Mode::Up, Mode::Rejects]);
        rt.advance(ms(7_000)).await;
        drop(held);
        rt.advance(ttl).await;

        let expected = [
            (0, Acquire { ttl, queue_for: ms(0) }),
            (2_000, Renew { fence, ttl }),
            (4_000, Renew { fence, ttl }),
            (4_300, Renew { fence, ttl }),
            (6_300, Renew { fence, ttl }),
            (7_000, Release { fence }),
        ];
        assert_eq!(store.sent(), expected);
    });
}

#[test]
fn a_lease_outlasts_short_outages_and_the_deadline_of_its_caller() {
    Sim::run(0, async |rt| {
        let server = Server::new(&rt);
        let store = server.connect();
        let held = Deadline::after(&rt, SECOND).attach(take(&store.lease())).await;

        for mode in [Mode::Down, Mode::Rejects, Mode::Hangs, Mode::LosesReply] {
            store.set(mode);
            held.run(rt.advance(4 * SECOND)).await.unwrap();
            store.set(Mode::Up);
            held.run(rt.advance(TTL)).await.unwrap();
            assert!(!is_free(&server.connect().lease()).await, "{mode:?}");
        }
        held.release().await;
    });
}

#[test]
fn a_long_outage_cancels_the_work_before_the_lease_expires() {
    for mode in [Mode::Down, Mode::Rejects, Mode::Hangs] {
        Sim::run(0, async |rt| {
            let server = Server::new(&rt);
            let store = server.connect();
            store.script(&[Mode::Up]);
            store.set(mode);

            let start = rt.now();
            let error = store.lease().run(|_| pending::<()>()).await.unwrap_err();
            assert!(matches!(error, LeaseError::Lost) && error.is_retryable(), "{error:?}");
            assert!((ms(9_000)..=ms(9_500)).contains(&(rt.now() - start)), "{mode:?}");

            store.set(Mode::Up);
            let takeover = server.connect().lease().run(async |_| rt.now() - start).await.unwrap();
            assert!((TTL..=TTL + SECOND).contains(&takeover), "{mode:?}: {takeover:?}");
        });
    }
}

#[test]
fn a_lease_is_valid_for_nine_tenths_of_its_ttl_from_the_request_not_the_reply() {
    for renewals in 0..2 {
        Sim::run(0, async |rt| {
            let store = Server::new(&rt).connect();
            store.script(&vec![Mode::SlowReply(ms(900)); 1 + renewals as usize]);
            store.set(Mode::Hangs);
            let last_request = rt.now() + TTL / 3 * renewals;
            let held = take(&store.lease()).await;

            rt.sleep_until(last_request + ms(8_999)).await;
            assert!(held.is_valid() && !held.lost().is_cancelled());
            rt.advance(ms(1)).await;
            assert!(!held.is_valid());
            held.lost().cancelled().await;
        });
    }
}

#[test]
fn a_replaced_holder_notices_at_its_next_renewal_and_leaves_its_successor_alone() {
    Sim::run(0, async |rt| {
        let server = Server::new(&rt);
        let lease = server.connect().lease();
        let former = take(&lease).await;
        server.expire_all();
        let successor = take(&server.connect().lease()).await;
        assert!(successor.fence() > former.fence());

        rt.advance(TTL / 3 + ms(1)).await;
        assert!(!former.is_valid() && former.lost().is_cancelled());
        former.release().await;
        assert!(!is_free(&lease).await);
        successor.release().await;
    });
}

/// Once its gate is open, the clock is a TTL ahead of the timers, as right after a stall.
#[derive(Clone)]
struct Stall(Gate);

impl Hooks for Stall {
    fn now(&self, rt: &impl Runtime) -> Instant {
        if self.0.is_open() { rt.now() + TTL } else { rt.now() }
    }
}

#[test]
fn work_does_not_resume_after_a_stall_even_before_a_timer_fires() {
    Sim::run(0, async |rt| {
        let stall = Gate::default();
        let stalling = Hooked { rt: rt.clone(), hooks: Stall(stall.clone()) };
        let lease = Server::new(&stalling).connect().lease();

        let work = async |_| {
            rt.advance(ms(1)).await;
            stall.open();
            rt.advance(ms(1)).await;
        };
        assert_matches!(lease.run(work).await, Err(LeaseError::Lost));
        assert_eq!(lease.stats().lost, 1);
    });
}

#[test]
fn a_simulation_that_ends_after_late_timers_have_lost_a_lease_leaks_no_task() {
    let losses = Cell::new(0);
    let explore = Explore::new().seeds(0..30).faults(Faults::new().late_timers(TTL));
    Sim::explore(explore, async |rt| {
        let store = Server::new(&rt).connect();
        store.script(&[Mode::Up]);
        store.set(Mode::SlowReply(ms(10)));

        let result = store.lease().run(|_| rt.sleep_until(rt.now() + 10 * TTL)).await;
        losses.set(losses.get() + u32::from(matches!(result, Err(LeaseError::Lost))));
    });
    assert!(losses.get() > 0, "some seeds should lose the lease");
}

#[test]
fn a_release_that_hangs_times_out_and_the_lease_expires() {
    Sim::run(0, async |rt| {
        let store = Server::new(&rt).connect();
        let lease = store.lease();
        let held = take(&lease).await;

        let start = rt.now();
        store.script(&[Mode::Hangs]);
        held.release().await;
        assert_eq!(rt.now() - start, SECOND);
        assert!(!is_free(&lease).await);

        rt.sleep_until(start + TTL).await;
        assert!(is_free(&lease).await);
    });
}

#[test]
fn stats_and_metrics_count_a_loss_but_not_a_release() {
    Sim::run(0, async |rt| {
        let store = Server::new(&rt).connect();
        let lease = store.lease();
        let registry = Registry::new();
        let watched = lease.clone();
        registry.watch("reports", move || watched.stats()).unwrap();
        let names = ["held", "taken_total", "lost_total", "reachable"];
        let check = |expected: [u64; 4]| {
            let stats = lease.stats();
            let found = [stats.is_held.into(), stats.taken, stats.lost, stats.is_reachable.into()];
            assert_eq!(found, expected, "{names:?}");

            let text = registry.render();
            for (name, value) in names.iter().zip(expected) {
                let line =
                    text.lines().find(|line| line.starts_with(&format!("mtaio_lease_{name}")));
                assert!(line.unwrap().ends_with(&format!(" {value}")), "{line:?}");
            }
        };

        take(&lease).await.release().await;
        check([0, 1, 0, 1]);

        let held = take(&lease).await;
        check([1, 2, 0, 1]);

        store.set(Mode::Down);
        held.lost().cancelled().await;
        check([0, 2, 1, 0]);
    });
}
