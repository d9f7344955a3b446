//! Clock skew: a write is newer than what its writer has read or written before, whatever the clocks show.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use mtaio::cache::{LayeredCache, Link};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::{Hooked, Hooks, ms};

use crate::cache::shared::{over, three};

/// A wall clock that is ahead by some seconds.
#[derive(Clone)]
struct Ahead(Arc<AtomicU64>);

/// A runtime whose wall clock is ahead of `rt`'s.
pub fn ahead_by(rt: &Sim, seconds: u64) -> impl Runtime + use<> {
    Hooked { rt: rt.clone(), hooks: Ahead(Arc::new(AtomicU64::new(seconds))) }
}

impl Hooks for Ahead {
    fn wall_clock(&self, rt: &impl Runtime) -> SystemTime {
        rt.wall_clock() + Duration::from_secs(self.0.load(Ordering::Relaxed))
    }
}

/// The process that writes the second value.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Second {
    Another,
    AnotherThatHasRead,
    /// Its clock was set back.
    TheSame,
}

#[test]
fn a_write_is_newer_than_any_version_its_writer_has_seen() {
    const DAY: u64 = 24 * 60 * 60;
    Sim::run(0, |rt| async move {
        for (seconds, second, expected) in [
            (60, Second::Another, 1),
            (60, Second::AnotherThatHasRead, 2),
            (60, Second::TheSame, 2),
            // A clock that is days ahead doesn't drag the others with it.
            (2 * DAY, Second::AnotherThatHasRead, 1),
        ] {
            let nodes = three(&rt, ms(0));
            let skew = Arc::new(AtomicU64::new(seconds));
            let ahead = Hooked { rt: rt.clone(), hooks: Ahead(Arc::clone(&skew)) };
            let ahead = over(&nodes, 3).build(&ahead).unwrap();
            let cache = over(&nodes, 3).build(&rt).unwrap();
            ahead.insert(&1, &1).await.unwrap();
            ahead.settled().await;
            if second == Second::AnotherThatHasRead {
                assert_eq!(cache.get(&1).await.ok(), Some(Some(1)));
            }
            skew.store(0, Ordering::Relaxed);
            // One of the first two nodes misses the second write, and is read afterwards.
            let first = cache.nodes_of(&1).unwrap()[0].to_owned();
            let away = crate::cache::shared::NAMES.iter().position(|name| *name == first).unwrap();
            nodes[away].set_link(Link::Down);
            if second == Second::TheSame {
                ahead.insert(&1, &2).await.expect("two nodes should be a quorum");
                ahead.settled().await;
            } else {
                cache.insert(&1, &2).await.expect("two nodes should be a quorum");
                cache.settled().await;
            }
            nodes[away].set_link(Link::Up);
            // By the clocks alone, the first write would be the later one.
            assert_eq!(cache.get(&1).await.ok(), Some(Some(expected)), "{second:?}, {seconds}");
            cache.settled().await;
        }
    });
}

#[test]
fn timestamps_that_lead_the_clock_are_logged_once_until_it_catches_up() {
    const HOUR: u64 = 60 * 60;
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    let leads = || -> Vec<_> {
        log.events().iter().map(|event| event.field("lead").unwrap().to_owned()).collect()
    };

    Sim::run(0, async |rt| {
        let nodes = three(&rt, ms(0));
        let skew = Arc::new(AtomicU64::new(0));
        let skewed = Hooked { rt: rt.clone(), hooks: Ahead(Arc::clone(&skew)) };
        let cache = over(&nodes, 3).build(&skewed).unwrap();
        let glitch = async |seconds| {
            skew.store(seconds, Ordering::Relaxed);
            cache.insert(&1, &1).await.unwrap();
            skew.store(0, Ordering::Relaxed);
            for _ in 0..3 {
                rt.sleep(ms(1_000)).await;
                cache.insert(&1, &2).await.unwrap();
            }
        };

        glitch(30).await;
        assert_eq!(leads().len(), 0, "a small lead should not be logged");
        glitch(8 * HOUR).await;
        assert_eq!(leads(), ["28799.000000001s"]);

        // Another instance adopts the timestamp that it reads, and uses it for its next load.
        let other = LayeredCache::builder(&over(&nodes, 3).build(&rt).unwrap())
            .local_ttl(Duration::from_mins(1))
            .build()
            .unwrap();
        for key in [1, 2] {
            other.get_or_load(&key, async || std::io::Result::Ok(Some(1))).await.unwrap();
        }
        assert_eq!(leads().len(), 2);

        rt.sleep(Duration::from_secs(8 * HOUR)).await;
        glitch(0).await;
        assert_eq!(leads().len(), 2);
        glitch(HOUR).await;
        assert_eq!(leads().len(), 3, "a new lead should be logged");
        cache.settled().await;
    });
}
