//! `maintain_every` lets other tasks run while it removes many entries, however they are sharded.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mtaio::cache::TtlCache;
use mtaio::{Runtime, RuntimeExt, TaskName};
use mtaio_sim::Sim;
use mtaio_test::{Hooked, Hooks};

const SECOND: Duration = Duration::from_secs(1);
const KEYS: u32 = 20_000;

/// Watches the polls of the tasks that a cache spawns.
#[derive(Clone, Default)]
struct Polls(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    polls: AtomicUsize,
    drops: AtomicUsize,
    max_drops_per_poll: AtomicUsize,
}

impl Hooks for Polls {
    fn spawn_detached<F>(&self, rt: &impl Runtime, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let counts = Arc::clone(&self.0);
        let mut future = Box::pin(future);
        let watched = std::future::poll_fn(move |cx| {
            let before = counts.drops.load(Ordering::Relaxed);
            let poll = future.as_mut().poll(cx);
            let drops = counts.drops.load(Ordering::Relaxed) - before;
            counts.max_drops_per_poll.fetch_max(drops, Ordering::Relaxed);
            counts.polls.fetch_add(1, Ordering::Relaxed);
            poll
        });
        rt.spawn_detached(name, watched);
    }
}

/// A value or an error that counts its drop.
#[derive(Clone, Debug, thiserror::Error)]
#[error("counted")]
struct Counted(Arc<Counts>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.drops.fetch_add(1, Ordering::Relaxed);
    }
}

/// Fills a cache with values or errors that last a second, and watches one pass at `period`.
fn one_pass(shards: usize, has_errors: bool, period: Duration) -> Arc<Counts> {
    Sim::run(0, async |rt| {
        let polls = Polls::default();
        let counts = Arc::clone(&polls.0);
        let builder = TtlCache::<u32, Counted>::builder(2 * KEYS as usize).shards(shards);
        let cache = builder.error_ttl(SECOND).build(&Hooked { rt: rt.clone(), hooks: polls });
        let cache = Arc::new(cache.expect("valid settings"));
        for key in 0..KEYS {
            let counted = Counted(Arc::clone(&counts));
            if has_errors {
                let load = cache.get_or_load(&key, async || Err(counted)).await;
                load.expect_err("the loader should fail");
            } else {
                cache.insert_with_ttl(key, counted, SECOND);
            }
        }

        let _task = cache.maintain_every(period).expect("valid period");
        rt.sleep(period + period / 2).await;
        let load = |count: &AtomicUsize| AtomicUsize::new(count.load(Ordering::Relaxed));
        Arc::new(Counts {
            polls: load(&counts.polls),
            drops: load(&counts.drops),
            max_drops_per_poll: load(&counts.max_drops_per_poll),
        })
    })
}

#[test]
fn a_poll_removes_about_a_thousand_entries_or_errors() {
    for (shards, has_errors) in [(1, false), (16, false), (256, false), (256, true)] {
        let counts = one_pass(shards, has_errors, 2 * SECOND);
        let drops = counts.drops.load(Ordering::Relaxed);
        assert!(drops > KEYS as usize * 9 / 10, "{shards} shards: {counts:?}");
        let longest = counts.max_drops_per_poll.load(Ordering::Relaxed);
        assert!(longest <= 2_048, "{shards} shards: {counts:?}");
    }
}

#[test]
fn a_pass_that_removes_nothing_takes_no_poll_per_shard() {
    let counts = one_pass(256, false, SECOND / 2);
    assert_eq!(counts.drops.load(Ordering::Relaxed), 0);
    assert!(counts.polls.load(Ordering::Relaxed) < 10, "{counts:?}");
}
