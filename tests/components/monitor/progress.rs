//! The metrics that tell a component that is idle from one that fails or hangs.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mtaio::batch::{Batcher, Debouncer};
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode, TtlCache};
use mtaio::event::Topics;
use mtaio::monitor::{Monitor, Registry, Rule, Signal, Stats};
use mtaio::queue::{Overflow, Queue, QueueStats};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

/// The values of a metric in `stats`.
fn read<S: Stats + Clone + Send + Sync + 'static>(stats: S, metric: &str) -> Vec<f64> {
    let registry = Registry::new();
    registry.watch("it", move || stats.clone()).unwrap();
    let metrics = registry.gather();
    let samples = metrics.family(metric).into_iter().flat_map(|family| &family.samples);
    samples.map(|sample| sample.value.as_f64()).collect()
}

#[test]
fn the_series_of_components_count_against_the_limit_of_the_history() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        registry.watch("mails", QueueStats::default).unwrap();
        let monitor = Monitor::builder(&rt).registry(&registry).without_system().keep(10, 2);
        let monitor = monitor.start().unwrap();
        rt.sleep(MINUTE).await;

        let metrics = registry.gather();
        let kept = metrics.families.iter().map(|family| monitor.history(&family.name, ..).len());
        assert_eq!((kept.sum::<usize>(), monitor.stats().series), (2, 2));
    });
}

#[test]
fn a_batch_has_failed_only_if_all_of_its_inputs_have() {
    Sim::run(0, async |rt| {
        let look_up = async |ids: Vec<u32>| {
            if ids.contains(&0) {
                pending::<()>().await;
            }
            Vec::from_iter(ids.into_iter().map(|id| if id < 10 { Ok(id) } else { Err("503") }))
        };
        let batcher = Batcher::builder_in_order(&rt, look_up).timeout(SECOND).build().unwrap();
        for (ids, failed) in [([1, 2], 0.0), ([1, 10], 0.0), ([10, 11], 1.0), ([0, 1], 2.0)] {
            join_all(ids.map(|id| batcher.call(id))).await;
            assert_eq!(read(batcher.stats(), "mtaio_bulk_failed_total"), [failed], "{ids:?}");
        }
    });
}

#[test]
fn a_queue_counts_what_it_hands_out_and_rejects() {
    let queue = Queue::new(Overflow::Error(2)).unwrap();
    for item in 0..5 {
        let _ = queue.try_put(item);
    }
    for _ in 0..2 {
        queue.try_get().unwrap();
        queue.task_done().unwrap();
    }
    queue.task_done().unwrap_err();
    queue.close();
    queue.try_put(5).unwrap_err();

    assert_eq!(read(queue.stats(), "mtaio_queue_taken_total"), [2.0]);
    assert_eq!(read(queue.stats(), "mtaio_queue_rejected_total"), [3.0]);
    assert_eq!(queue.stats(), QueueStats::default(), "an idle queue should equal the default");
}

#[test]
fn a_subscriber_counts_the_messages_that_it_reads() {
    Sim::run(0, async |_| {
        let topics = Topics::new();
        let mut subscriber = topics.subscribe("orders", Overflow::DropOldest(2)).unwrap();
        for order in 0..5 {
            topics.try_publish("orders", order).unwrap();
        }
        subscriber.recv().await.unwrap();
        assert_eq!(read(subscriber.stats(), "mtaio_subscriber_received_total"), [1.0]);
    });
}

#[test]
fn only_periodic_tasks_count_their_runs() {
    Sim::run(0, async |rt| {
        let tasks = Supervisor::new(&rt, &CancellationToken::new());
        tasks.spawn("a loop", pending::<()>);
        tasks.try_spawn_every("b fails", MINUTE, || async { Err::<(), _>("down") }).unwrap();
        tasks.try_spawn_every("c works", 2 * MINUTE, || async { anyhow::Ok(()) }).unwrap();
        let run = || async { anyhow::Ok(()) };
        tasks.try_spawn_at_fixed_rate("d works", rt.now(), 3 * MINUTE, run).unwrap();

        rt.sleep(4 * MINUTE + SECOND).await;
        assert_eq!(read(tasks.stats(), "mtaio_supervisor_runs_total"), [5.0, 3.0, 2.0]);
    });
}

#[test]
fn a_load_ages_from_the_first_reading_until_it_ends_or_is_dropped() {
    Sim::run(0, async |rt| {
        let cache = Arc::new(TtlCache::<u32, u32>::new(&rt, 100).unwrap());
        let age = || read(cache.stats(), "mtaio_cache_oldest_load_seconds");
        let load = |key: u32, time: Duration| {
            let cache = Arc::clone(&cache);
            let sleep = rt.sleep(time);
            rt.spawn(async move {
                let load = async || {
                    sleep.await;
                    anyhow::Ok(key)
                };
                cache.get_or_load(&key, load).await
            })
        };

        rt.sleep(MINUTE).await;
        let _not_a_load = cache.lease(&0);
        let first = load(1, 10 * MINUTE);
        rt.sleep(SECOND).await;
        let before = cache.stats();

        rt.sleep(MINUTE).await;
        assert_eq!(age(), [60.0]);
        assert_eq!(cache.stats().oldest_load, before.oldest_load + MINUTE);

        let second = load(2, 60 * MINUTE);
        rt.sleep(SECOND).await;
        assert_eq!(age(), [61.0]);
        first.await.unwrap().unwrap();
        assert_eq!(age(), [538.0]);

        drop(second);
        rt.sleep(SECOND).await;
        assert_eq!(age(), [0.0]);
    });
}

#[test]
fn the_age_of_many_loads_is_measured_at_most_once_in_100_ms() {
    Sim::run(0, async |rt| {
        let cache = Arc::new(TtlCache::<u32, u32>::builder(1_000).shards(1).build(&rt).unwrap());
        let age = || read(cache.stats(), "mtaio_cache_oldest_load_seconds");
        let hang = |key: u32| {
            let cache = Arc::clone(&cache);
            rt.spawn(async move { cache.get_or_load(&key, pending::<anyhow::Result<u32>>).await })
        };
        let mut loads: Vec<_> = (0..100).map(hang).collect();
        rt.sleep(SECOND).await;
        assert_eq!(age(), [0.0]);

        rt.sleep(MINUTE).await;
        assert_eq!(age(), [60.0]);
        rt.sleep(SECOND / 20).await;
        assert_eq!(age(), [60.0]);
        rt.sleep(SECOND / 20).await;
        assert_eq!(age(), [60.1]);

        loads.truncate(1);
        rt.sleep(SECOND / 20).await;
        assert_eq!(age(), [60.15], "the age of a few loads should be exact");
    });
}

#[test]
fn a_layered_cache_has_the_age_of_its_loads_too() {
    Sim::run(0, async |rt| {
        let remote = DistributedCache::<u32, u32>::builder().namespace("mtaio");
        let remote =
            remote.node("main", MemoryNode::new(&rt, 1 << 20).unwrap()).build(&rt).unwrap();
        let cache = LayeredCache::builder(&remote).local_ttl(MINUTE).build().unwrap();

        let loading = cache.clone();
        let _caller = rt.spawn(async move {
            loading.get_or_load(&1, pending::<anyhow::Result<Option<u32>>>).await
        });
        rt.sleep(SECOND).await;
        let _first_reading = cache.stats();

        rt.sleep(MINUTE).await;
        let age = read(cache.stats(), "mtaio_cache_oldest_load_seconds");
        assert_matches!(age[..], [60.0..=61.0], "{age:?}");
    });
}

#[test]
fn a_debouncers_call_ages_also_after_it_was_logged_as_hung() {
    Sim::run(0, async |rt| {
        let clock = rt.clone();
        let save = move |(_, time): (u32, Duration)| {
            let sleep = clock.sleep(time);
            async move {
                sleep.await;
                anyhow::Ok(())
            }
        };
        let autosave = Debouncer::builder(&rt, SECOND, None).build(save).unwrap();
        let age = || read(autosave.stats(), "mtaio_debouncer_oldest_call_seconds");

        autosave.put(1, 10 * MINUTE).unwrap();
        assert_eq!(age(), [0.0]);
        rt.sleep(6 * MINUTE + SECOND).await;
        autosave.put(2, 5 * MINUTE).unwrap();
        assert_eq!(age(), [360.0]);

        rt.sleep(4 * MINUTE + SECOND).await;
        assert_eq!(age(), [240.0]);
        rt.sleep(2 * MINUTE).await;
        assert_eq!(age(), [0.0]);
    });
}

#[test]
fn queues_that_came_and_went_do_not_silence_a_rule() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let rule = |metric| Rule::above(metric, Signal::increase(metric, MINUTE), 0.0);
        let monitor = Monitor::builder(&rt).registry(&registry).without_system().keep(360, 8);
        let monitor = monitor.rule(rule("mtaio_queue_rejected_total")).rule(rule("errors_total"));
        let monitor = monitor.start().unwrap();

        for name in 0..20 {
            let watched = registry.watch(&name.to_string(), QueueStats::default).unwrap();
            rt.sleep(20 * SECOND).await;
            registry.unregister(watched);
        }
        registry.counter("errors_total", "Errors.").unwrap().inc();
        rt.sleep(20 * SECOND).await;
        assert_eq!(monitor.firing().len(), 1);
    });
}
