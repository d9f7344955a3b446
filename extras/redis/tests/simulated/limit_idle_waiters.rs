//! Waiters of a shared limiter that stay alive, but aren't polled.

use std::assert_matches;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::task::{Context, Wake, Waker};

use futures_util::future::{BoxFuture, join, join_all};
use futures_util::{FutureExt, StreamExt as _, stream};
use mtaio::limit::{AcquireError, Rate};
use mtaio::time::{Deadline, timeout};
use mtaio::{Instant, Runtime, RuntimeExt, StreamExt as _, TaskName};
use mtaio_redis::limit::{
    SharedConcurrencyLimiter, SharedLimitStats, SharedPermit, SharedRateLimiter,
};
use mtaio_sim::{Cancel, Explore, Sim};
use mtaio_test::{Hooked, Hooks, Rng, ms};

use super::limit_client::{Client, Condition, Connection, explore_seeds};
use crate::common::limits::buffered_loops_finish;

const SEEDS: u64 = 5;

type Call = BoxFuture<'static, Result<Option<SharedPermit>, AcquireError>>;

#[derive(Clone, Debug)]
enum Limiter {
    Rate(SharedRateLimiter),
    Permits(SharedConcurrencyLimiter),
}

impl Limiter {
    fn rate(rt: &impl Runtime, client: &Client, per_second: u32, burst: u32) -> Self {
        let rate = Rate::per_second(per_second).unwrap();
        let node = Connection::new(client);
        Self::Rate(SharedRateLimiter::builder(&node, "calls", rate, burst).build(rt).unwrap())
    }

    fn permits(rt: &impl Runtime, client: &Client, limit: u32) -> Self {
        Self::Permits(SharedConcurrencyLimiter::builder(client, "calls", limit).build(rt).unwrap())
    }

    /// One of each kind, with limits that no test reaches.
    fn ample(rt: &impl Runtime, client: &Client) -> [Self; 2] {
        [Self::rate(rt, client, 1_000, 100), Self::permits(rt, client, 100)]
    }

    fn acquire(&self) -> Call {
        self.acquire_many(1)
    }

    fn acquire_many(&self, weight: u32) -> Call {
        let limiter = self.clone();
        Box::pin(async move {
            match limiter {
                Self::Rate(limiter) => limiter.acquire_many(weight).await.map(|()| None),
                Self::Permits(limiter) => limiter.acquire_many(weight).await.map(Some),
            }
        })
    }

    /// Starts a call, which has to wait.
    fn start(&self) -> Call {
        let mut call = self.acquire();
        assert!(call.as_mut().now_or_never().is_none(), "the call should wait");
        call
    }

    fn stats(&self) -> SharedLimitStats {
        match self {
            Self::Rate(limiter) => limiter.stats(),
            Self::Permits(limiter) => limiter.stats(),
        }
    }
}

/// Counts a runtime's tasks and timers, and can drop new tasks as if it had shut down.
#[derive(Clone, Default)]
struct Probe {
    spawned: Arc<AtomicU32>,
    timers: Arc<AtomicU32>,
    is_gone: Arc<AtomicBool>,
    watchers: Arc<AtomicU32>,
}

impl Hooks for Probe {
    fn sleep_until<R: Runtime>(&self, rt: &R, deadline: Instant) -> R::Sleep {
        self.timers.fetch_add(1, Relaxed);
        rt.sleep_until(deadline)
    }

    fn spawn_detached<F>(&self, rt: &impl Runtime, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        if self.is_gone.load(Relaxed) {
            return;
        }

        let count = u32::from(name.to_string().contains("waiters"));
        let watchers = Arc::clone(&self.watchers);
        watchers.fetch_add(count, Relaxed);
        self.spawned.fetch_add(1, Relaxed);
        rt.spawn_detached(name, async move {
            future.await;
            watchers.fetch_sub(count, Relaxed);
        });
    }
}

fn probed(rt: &Sim) -> Hooked<Sim, Probe> {
    Hooked { rt: rt.clone(), hooks: Probe::default() }
}

/// Runs a scenario, and gives the limiters time to return their permits.
#[track_caller]
fn explore(scenario: impl AsyncFn(&Sim, &Client)) {
    explore_seeds(SEEDS, async |rt| {
        scenario(&rt, &Client::new(&rt)).await;
        rt.sleep(ms(2_000)).await;
    });
}

#[test]
fn the_body_of_a_buffered_loop_can_use_the_same_limiter() {
    explore(async |rt, client| buffered_loops_finish(rt, client).await.unwrap());
}

#[test]
fn chained_concurrent_maps_can_use_the_same_limiter() {
    explore(async |rt, client| {
        for limiter in Limiter::ample(rt, client) {
            let call = async |page: u32| {
                let _permit = limiter.acquire().await.unwrap();
                page
            };
            let cached = async |page: u32| match page {
                0 => rt.yield_now().map(|()| page).await,
                _ => call(page).await,
            };

            let pages = stream::iter(0..10).map_async(4, cached).unwrap().map(Result::unwrap);
            let pages = pages.map_async(1, call).unwrap().map(Result::unwrap);
            assert_eq!(pages.collect::<Vec<_>>().await, Vec::from_iter(0..10));
        }
    });
}

#[test]
fn any_number_of_idle_waiters_delay_a_call_only_once() {
    explore(async |rt, client| {
        for limiter in Limiter::ample(rt, client) {
            let idle = [(); 20].map(|()| limiter.start());
            // The first one's call to the server is now older than the limiter's timeout.
            rt.sleep(ms(1_000)).await;

            let start = rt.now();
            limiter.acquire().await.unwrap();
            assert!(rt.now() - start < ms(180), "{:?}", rt.now() - start);
            assert_eq!(limiter.stats().waiting, 20);

            assert!(join_all(idle).await.iter().all(Result::is_ok));
            assert_eq!((limiter.stats().waiting, limiter.stats().failed), (0, 0));
        }
    });
}

#[test]
fn callers_that_leave_after_20_ms_get_past_an_idle_waiter() {
    explore(async |rt, client| {
        for limiter in Limiter::ample(rt, client) {
            let _idle = limiter.start();

            let mut served = 0;
            for _ in 0..20 {
                rt.sleep(ms(30)).await;
                let result = timeout(rt, ms(20), limiter.acquire()).await;
                served += u32::from(matches!(result, Ok(Ok(_))));
            }
            assert!(served >= 10, "{served}");
        }
    });
}

#[test]
fn a_waiter_that_was_passed_over_has_no_claim_on_a_batch() {
    explore(async |rt, client| {
        let builder = SharedRateLimiter::builder(client, "calls", Rate::per_second(1).unwrap(), 10);
        let limiter = builder.batch(10).build(rt).unwrap();
        let _idle = Limiter::Rate(limiter.clone()).start();
        limiter.acquire().await.unwrap();

        let admitted = (0..20).filter(|_| limiter.try_acquire_many(1).is_ok());
        assert_eq!(admitted.count(), 9);
    });
}

#[test]
fn a_waiter_that_is_90_ms_late_keeps_its_turn() {
    explore(async |rt, client| {
        for limiter in Limiter::ample(rt, client) {
            let late = limiter.start();
            let mut next = limiter.acquire();

            assert!(timeout(rt, ms(90), &mut next).await.is_err());
            late.await.unwrap();
            next.await.unwrap();
        }
    });
}

#[test]
fn a_waiter_that_was_passed_over_returns_ahead_of_later_ones() {
    explore(async |rt, client| {
        let limiter = Limiter::permits(rt, client, 1);
        let idle = limiter.start();
        let held = limiter.acquire().await.unwrap();

        let order = RefCell::new(Vec::new());
        let calls = [("first", limiter.start()), ("later", limiter.start()), ("idle", idle)];
        let calls = calls.map(async |(name, call)| {
            let _permit = call.await.unwrap();
            order.borrow_mut().push(name);
        });
        join(join_all(calls), async { drop(held) }).await;
        assert_eq!(order.take(), ["first", "idle", "later"]);
    });
}

#[test]
fn idle_waiters_collect_no_tokens() {
    explore(async |rt, client| {
        let limiter = Limiter::rate(rt, client, 10, 1);
        let mut idle = Vec::from_iter((0..40).map(|_| limiter.start()));
        // Each of these is passed over with a call to the server in flight.
        for _ in 0..9 {
            idle.push(limiter.start());
            limiter.acquire().await.unwrap();
            rt.sleep(ms(1_000)).await;
        }

        let calls = idle.into_iter().map(async |call| call.await.map(|_| rt.now()).unwrap());
        let mut starts = join_all(calls).await;
        starts.sort();
        assert!(starts.windows(2).all(|pair| pair[1] - pair[0] >= ms(80)), "{starts:?}");
    });
}

#[test]
fn waiters_that_were_passed_over_take_nothing_from_other_instances() {
    explore(async |rt, client| {
        let [ours, theirs] = [(); 2].map(|()| Limiter::permits(rt, client, 4));
        let _idle = [(); 49].map(|()| ours.start());
        let _permit = ours.acquire().await.unwrap();
        timeout(rt, ms(300), theirs.acquire_many(3)).await.unwrap().unwrap();

        let [ours, theirs] = [(); 2].map(|()| Limiter::rate(rt, client, 10, 1));
        let _idle = [(); 49].map(|()| ours.start());
        for _ in 0..5 {
            ours.acquire().await.unwrap();
            // That call has taken only its own token, so the next one is due in 100 ms.
            timeout(rt, ms(150), theirs.acquire()).await.unwrap().unwrap();
        }
    });
}

async fn poll_once_a_second(rt: &Sim, mut call: Call) {
    for _ in 0..15 {
        if let Some(result) = call.as_mut().now_or_never() {
            return drop(result.unwrap());
        }
        rt.sleep(ms(1_000)).await;
    }
    panic!("the waiter should have been served");
}

#[test]
fn a_waiter_that_is_polled_once_a_second_is_served_among_busy_ones() {
    explore(async |rt, client| {
        // A call of this client takes several polls.
        let rate = SharedRateLimiter::builder(client, "calls", Rate::per_second(10).unwrap(), 1);
        let rate = Limiter::Rate(rate.build(rt).unwrap());

        for limiter in [rate, Limiter::permits(rt, client, 1)] {
            let is_served = Cell::new(false);
            let busy = [(); 3].map(async |()| {
                while !is_served.get() {
                    let _permit = limiter.acquire().await.unwrap();
                    rt.sleep(ms(70)).await;
                }
            });

            let seldom = poll_once_a_second(rt, limiter.acquire());
            join(join_all(busy), seldom.map(|()| is_served.set(true))).await;
        }
    });
}

#[test]
fn a_waiter_that_is_polled_once_a_second_starts_only_a_real_outage() {
    explore(async |rt, client| {
        let limiter = Limiter::rate(rt, client, 1_000, 100);
        poll_once_a_second(rt, limiter.acquire()).await;
        assert_eq!(limiter.stats().failed, 0);

        client.set(Condition::Silent);
        let mut call = limiter.start();
        rt.sleep(ms(1_000)).await;
        let result = timeout(rt, ms(600), &mut call).await.unwrap();
        assert_matches!(result, Err(AcquireError::Unavailable { .. }));
    });
}

#[test]
fn a_waiter_that_is_polled_once_a_second_gets_past_an_idle_one() {
    explore(async |rt, client| {
        let limiter = Limiter::permits(rt, client, 1);
        let _idle = limiter.start();
        poll_once_a_second(rt, limiter.acquire()).await;
    });
}

#[test]
fn a_waiter_that_loses_every_turn_does_not_slow_a_loop_down_exponentially() {
    explore(async |rt, client| {
        let limiter = Limiter::permits(rt, client, 100);
        let mut unlucky = limiter.acquire();

        let start = rt.now();
        for _ in 0..20 {
            assert!(unlucky.as_mut().now_or_never().is_none());
            limiter.acquire().await.unwrap();
            rt.sleep(ms(50)).await;
        }
        assert!(rt.now() - start < ms(15_000), "{:?}", rt.now() - start);
        unlucky.await.unwrap();
    });
}

#[test]
fn an_outage_is_noticed_behind_an_idle_waiter() {
    explore(async |rt, client| {
        for limiter in Limiter::ample(rt, client) {
            client.set(Condition::Silent);
            let idle = limiter.start();
            let result = timeout(rt, ms(1_300), limiter.acquire()).await.unwrap();
            assert_matches!(result, Err(AcquireError::Unavailable { .. }));

            client.set(Condition::Well);
            rt.sleep(ms(2_000)).await;
            idle.await.unwrap();
        }
    });
}

#[test]
fn no_task_or_timer_outlives_the_contention() {
    explore(async |rt, client| {
        let probe = probed(rt);
        for limiter in Limiter::ample(&probe, client) {
            let watchers = async || {
                rt.run_until_stalled().await;
                probe.watchers.load(Relaxed)
            };
            let _idle = limiter.start();
            let leaving = limiter.start();
            assert_eq!(watchers().await, 1);
            drop(leaving);
            assert_eq!(watchers().await, 0);

            let _also_idle = limiter.start();
            rt.sleep(ms(300)).await;
            assert_eq!(watchers().await, 0, "idle waiters alone should need no watcher");

            limiter.acquire().await.unwrap();
            assert_eq!(watchers().await, 0);
        }
    });
}

#[test]
fn a_long_wait_sets_no_timers() {
    explore(async |rt, client| {
        let probe = probed(rt);
        let limiter = Limiter::rate(&probe, client, 1_000, 1);
        let Limiter::Rate(rate) = &limiter else { unreachable!() };
        rate.reserve(1).await.unwrap().settle(1_000);
        rt.sleep(ms(50)).await;

        let count = async {
            rt.sleep(ms(100)).await;
            let before = probe.timers.load(Relaxed);
            rt.sleep(ms(500)).await;
            probe.timers.load(Relaxed) - before
        };
        assert_eq!(join(join(limiter.acquire(), limiter.acquire()), count).await.1, 0);
    });
}

#[test]
fn an_uncontended_call_pays_nothing_for_the_watcher() {
    explore(async |rt, client| {
        let probe = probed(rt);
        // Calls, tasks and timers. Permits are requested and returned by a task.
        let costs = [(1, 0, 1), (2, 1, 4)];
        for (limiter, expected) in Limiter::ample(&probe, client).iter().zip(costs) {
            let cost = async || {
                let before = limiter.stats().calls;
                limiter.acquire().await.unwrap();
                rt.sleep(ms(100)).await;
                let calls = limiter.stats().calls - before;
                (calls, probe.spawned.swap(0, Relaxed), probe.timers.swap(0, Relaxed))
            };

            let _with_settings_query = cost().await;
            let (calls, tasks, timers) = cost().await;
            assert_eq!((calls, tasks), (expected.0, expected.1));
            assert!(timers <= expected.2, "{timers}");
        }
    });
}

#[test]
fn waiters_that_are_polled_share_their_calls_to_the_server() {
    explore(async |rt, client| {
        // The first caller requests its token before the others arrive.
        for (limiter, calls) in Limiter::ample(rt, client).iter().zip([2, 1]) {
            let admitted = join_all([(); 25].map(|()| limiter.acquire())).await;
            assert!(admitted.iter().all(Result::is_ok));
            assert_eq!(limiter.stats().calls, calls);
        }
    });
}

#[test]
fn waiters_that_expire_together_make_no_calls() {
    explore(async |rt, client| {
        let limiter = Limiter::rate(rt, client, 1_000, 100);
        limiter.acquire().await.unwrap();
        client.set(Condition::Silent);

        let calls = join_all([(); 25].map(|()| limiter.acquire()));
        let results = Deadline::after(rt, ms(50)).attach(calls).await;
        assert!(results.iter().all(|result| matches!(result, Err(AcquireError::Elapsed(_)))));
        assert_eq!(limiter.stats().calls, 2);
    });
}

#[test]
fn no_call_hangs_once_the_runtime_is_gone() {
    explore(async |rt, client| {
        let probe = probed(rt);
        let [rate, permits] = Limiter::ample(&probe, client);
        probe.is_gone.store(true, Relaxed);

        // Tokens need no task, but permits do, and so does a deadline in the queue.
        assert!(join_all([(); 5].map(|()| rate.acquire())).await.iter().all(Result::is_ok));
        assert_matches!(permits.acquire().await, Err(AcquireError::RuntimeGone));
        let _idle = rate.start();
        let result = Deadline::after(rt, ms(1_000)).attach(rate.acquire()).await;
        assert_matches!(result, Err(AcquireError::RuntimeGone));

        // A handle such as `CurrentTokio` can resolve to a new runtime.
        probe.is_gone.store(false, Relaxed);
        rate.acquire().await.unwrap();
        permits.acquire().await.unwrap();
    });
}

#[test]
fn a_waker_that_panics_strands_no_other_waiter() {
    struct Panics;

    impl Wake for Panics {
        fn wake(self: Arc<Self>) {
            std::panic::resume_unwind(Box::new("a bug"));
        }
    }

    explore(async |rt, client| {
        let limiter = Limiter::permits(rt, client, 100);
        let [_idle, mut faulty] = [(); 2].map(|()| limiter.start());
        let waker = Waker::from(Arc::new(Panics));
        assert!(faulty.poll_unpin(&mut Context::from_waker(&waker)).is_pending());

        limiter.acquire().await.unwrap();
    });
}

/// Makes calls that it drops, neglects for a while, or neglects during another call.
async fn erratic_caller(rt: Sim, limiter: Limiter, admit: Arc<dyn Fn(u32) + Send + Sync>) {
    let mut rng = Rng::new(rt.entropy());
    for _ in 0..3 {
        let weight = rng.pick(&[1, 1, 2]);
        let mut call = limiter.acquire_many(weight);
        let result = match timeout(&rt, ms(rng.below(20)), &mut call).await {
            Ok(result) => result,
            Err(_) => {
                match rng.below(4) {
                    0 => continue,
                    1 => rt.sleep(ms(rng.below(300))).await,
                    _ => limiter.acquire().await.map(|_| admit(1)).unwrap(),
                }
                call.await
            }
        };

        let _permit = result.unwrap();
        admit(weight);
        rt.sleep(ms(rng.below(50))).await;
    }
}

async fn erratic_callers(rt: Sim) {
    let client = Client::new(&rt);
    let rates = [(); 2].map(|()| Limiter::rate(&rt, &client, 20, 2));
    let permits = [(); 2].map(|()| Limiter::permits(&rt, &client, 3));
    let instances = if rt.entropy().is_multiple_of(2) { rates } else { permits };

    let admit = Arc::new({
        let rt = rt.clone();
        let instances = instances.clone();
        let start = rt.now();
        let tokens = AtomicU32::new(0);
        move |weight| match instances.iter().map(|it| it.stats().in_use).sum::<Option<u64>>() {
            Some(in_use) => assert!(in_use <= 3, "{in_use} permits are in use"),
            None => {
                let spent = tokens.fetch_add(weight, Relaxed) + weight;
                assert!(f64::from(spent) <= 2.1 + 20.0 * (rt.now() - start).as_secs_f64());
            }
        }
    });
    let callers = [("worker", 0), ("ada", 0), ("bob", 0), ("eve", 1)].map(|(name, instance)| {
        rt.spawn_named(name, erratic_caller(rt.clone(), instances[instance].clone(), admit.clone()))
    });
    for result in join_all(callers).await {
        assert!(!matches!(result, Err(mtaio::JoinError::Panicked(_))), "{result:?}");
    }

    for limiter in instances {
        let stats = limiter.stats();
        assert_eq!((stats.waiting, stats.in_use.unwrap_or(0), stats.failed), (0, 0, 0));
        timeout(&rt, ms(500), limiter.acquire_many(2)).await.unwrap().unwrap();
    }
    rt.sleep(ms(1_000)).await;
}

#[test]
fn erratic_callers_all_finish_within_the_limits() {
    explore_seeds(40, erratic_callers);
    Sim::explore(
        Explore::new().seeds(0..4).cancel(Cancel::AtEveryAwait("worker")),
        erratic_callers,
    );
}
