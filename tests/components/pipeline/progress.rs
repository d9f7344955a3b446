//! Items in flight make progress while a later stage or the body waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::stream;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{first_seeds, ms};

#[test]
fn forty_items_of_50_ms_with_a_body_of_50_ms() {
    Sim::explore(Explore::new().seeds(0..20), |rt| async move {
        let clock = rt.clone();
        let slow = async move |n: u32| {
            clock.sleep(ms(50)).await;
            Ok::<_, String>(n)
        };
        let pipeline = pipeline::<String>().map_async(Parallel::ordered(10), slow).build().unwrap();
        let begun = rt.now();
        let body = async |_: u32| rt.sleep(ms(50)).await;
        let report = pipeline.run(&rt, stream::iter(0..40)).for_each(body).await;
        assert_eq!(report.delivered, 40);
        assert!(rt.now() - begun <= ms(2_060), "{:?}", rt.now() - begun);
    });
}

#[test]
fn a_later_stage_that_waits_does_not_hold_up_those_before_it() {
    Sim::explore(Explore::new().seeds(0..20), |rt| async move {
        let steps = Arc::new(AtomicU64::new(0));
        let (clock, counted) = (rt.clone(), Arc::clone(&steps));
        let ticking = async move |n: u32| {
            for _ in 0..1_000 {
                clock.sleep(ms(1)).await;
                counted.fetch_add(1, Ordering::SeqCst);
            }
            Ok::<_, String>(n)
        };
        let clock = rt.clone();
        let waiting = async move |n: u32| {
            clock.sleep(ms(500)).await;
            Ok::<_, String>(n)
        };
        let pipeline = pipeline::<String>()
            .filter_map(|n: u32| Some(n))
            .map_async(Parallel::unordered(5), async move |n: u32| {
                // The first item is fast, so that the next stage has something to wait for.
                if n == 0 { Ok(n) } else { ticking(n).await }
            })
            .then(waiting)
            .build()
            .unwrap();
        let run = pipeline.run(&rt, stream::iter(0..5)).within(ms(10_000));
        let watcher = rt.spawn({
            let (rt, steps) = (rt.clone(), Arc::clone(&steps));
            async move {
                rt.sleep(ms(490)).await;
                steps.load(Ordering::SeqCst)
            }
        });
        let report = run.await;
        assert_eq!(report.delivered, 5);
        let seen = watcher.await.unwrap();
        assert!(seen >= 4 * 490 * 95 / 100, "{seen} steps in 490 ms");
    });
}

#[test]
fn a_body_can_acquire_what_a_stage_holds() {
    Sim::explore(Explore::new().seeds(first_seeds(50)), |rt| async move {
        let one = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let (clock, held) = (rt.clone(), one.clone());
        let stage = async move |n: u32| {
            let _permit = held.acquire().await.unwrap();
            clock.sleep(ms(5)).await;
            Ok::<_, String>(n)
        };
        let pipeline = pipeline::<String>()
            .map_async(Parallel::unordered(4), stage.clone())
            .then(stage)
            .build()
            .unwrap();
        let body = async |_: u32| drop(one.acquire().await.unwrap());
        let report = pipeline.run(&rt, stream::iter(0..20)).for_each(body).await;
        assert_eq!(report.delivered, 20);
    });
}

/// Counts the steps of all calls, and remembers their number when the first item has waited.
#[derive(Default)]
struct Steps {
    taken: AtomicU64,
    seen: AtomicU64,
}

impl Steps {
    /// Takes one step per millisecond, for a second.
    async fn take<R: Runtime>(&self, rt: &R) {
        for _ in 0..1_000 {
            rt.sleep(ms(1)).await;
            self.taken.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Waits for half a second. For the first item, remembers the number of steps then.
    async fn wait<R: Runtime>(&self, rt: &R, n: u32) -> Result<u32, String> {
        rt.sleep(ms(500)).await;
        if n == 0 {
            self.seen.store(self.taken.load(Ordering::SeqCst), Ordering::SeqCst);
        }
        Ok(n)
    }

    /// Checks that four calls were running nearly all the time.
    fn check(&self) {
        let seen = self.seen.load(Ordering::SeqCst);
        assert!(seen >= 4 * 500 * 95 / 100, "{seen} steps in 500 ms");
    }
}

/// A stage at its limit takes no items, but those before it continue.
#[test]
fn a_full_stage_does_not_hold_up_those_before_it() {
    Sim::explore(Explore::new().seeds(0..20), |rt| async move {
        let steps = Arc::new(Steps::default());
        let (clock, counted) = (rt.clone(), Arc::clone(&steps));
        let ticking = async move |n: u32| {
            if n > 0 {
                counted.take(&clock).await;
            }
            Ok::<_, String>(n)
        };
        let (clock, counted) = (rt.clone(), Arc::clone(&steps));
        let pipeline = pipeline::<String>()
            .map_async(Parallel::unordered(5), ticking)
            .map_async(Parallel::ordered(1), async move |n: u32| counted.wait(&clock, n).await)
            .build()
            .unwrap();
        let report = pipeline.run(&rt, stream::iter(0..5)).await;
        assert_eq!(report.delivered, 5);
        steps.check();
    });
}

/// The same if nothing consumes that stage's output yet.
#[test]
fn a_full_stage_before_one_that_waits_does_not_hold_up_those_before_it() {
    Sim::explore(Explore::new().seeds(0..20), |rt| async move {
        let steps = Arc::new(Steps::default());
        let (clock, counted) = (rt.clone(), Arc::clone(&steps));
        let ticking = async move |n: u32| {
            if n > 2 {
                counted.take(&clock).await;
            }
            Ok::<_, String>(n)
        };
        let (clock, counted) = (rt.clone(), Arc::clone(&steps));
        let pipeline = pipeline::<String>()
            .map_async(Parallel::unordered(7), ticking)
            .map_async(Parallel::ordered(1), async |n: u32| Ok::<_, String>(n))
            .then(async move |n: u32| counted.wait(&clock, n).await)
            .build()
            .unwrap();
        let report = pipeline.run(&rt, stream::iter(0..7)).await;
        assert_eq!(report.delivered, 7);
        steps.check();
    });
}

/// If each stage polled the one before it twice, the time would double with each stage.
#[test]
fn stages_that_wait_for_the_source_poll_it_once() {
    Sim::run(0, |rt| async move {
        let same = || async |n: u32| Ok::<_, String>(n);
        let few = Parallel::unordered(2);
        let pipeline = pipeline::<String>()
            .map_async(few, same())
            .map_async(few, same())
            .map_async(few, same())
            .map_async(few, same())
            .map_async(few, same())
            .build()
            .unwrap();
        let (polls, mut sleep) = (AtomicU64::new(0), Box::pin(rt.sleep(ms(5))));
        let source = stream::poll_fn(|cx| {
            polls.fetch_add(1, Ordering::SeqCst);
            sleep.as_mut().poll(cx).map(|()| None)
        });
        assert_eq!(pipeline.run(&rt, source).await.taken, 0);
        let polls = polls.load(Ordering::SeqCst);
        assert!(polls < 10, "{polls} polls");
    });
}
