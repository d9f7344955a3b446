//! Coherence: after a barrier, no process returns a stale value, whatever ran concurrently and whichever
//! connection was cut.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use mtaio::cache::{
    CacheNode, Codec, CodecError, DistributedCache, Invalidations, LayeredCache, MemoryNode, Plain,
};
use mtaio::policy::BreakerSettings;
use mtaio::{RuntimeExt, Task};
use mtaio_sim::{Explore, Faults, Schedule, Sim};
use mtaio_test::{FAULTS, WORKER, block_on, first_seeds, ms, survives};

use crate::cache::shared::below;
use crate::cache::shared::scripted::Connection;

type Remote = DistributedCache<u32, u64>;
type Layered = LayeredCache<u32, u64>;

const KEYS: u32 = 2;

/// A breaker that never opens, as connections are cut often here.
fn never() -> BreakerSettings {
    BreakerSettings {
        failure_rate: 1.0,
        window: 1_000,
        min_calls: Some(1_000),
        ..Default::default()
    }
}

fn remote(rt: &Sim, node: impl CacheNode) -> Remote {
    let remote = DistributedCache::<u32, u64>::builder()
        .namespace("mtaio")
        .node("ada", node)
        .node_breaker(never());
    remote.build(rt).expect("valid settings")
}

/// A process with its connection and its cache.
struct Process {
    connection: Connection,
    cache: Layered,
}

impl Process {
    fn new(rt: &Sim, engine: &MemoryNode) -> Self {
        let (connection, told) = Connection::new(rt, engine);
        let cache = LayeredCache::builder(&remote(rt, connection.clone())).invalidations(told);
        let cache = match below(rt, 3) {
            0 => cache.stale_on_error(ms(1)),
            1 => cache.keep_near_while_unreachable(ms(10_000)),
            _ => cache.stale_on_error(ms(1)).keep_near_while_unreachable(ms(10_000)),
        };
        let cache = cache.local_capacity(10).build().expect("valid settings");
        Self { connection, cache }
    }

    /// Does a few random operations. They may fail, as the connection is cut.
    fn act(
        &self,
        rt: &Sim,
        numbers: &Arc<AtomicU64>,
        steps: usize,
        name: &'static str,
    ) -> Task<()> {
        let (rt, cache, numbers) = (rt.clone(), self.cache.clone(), Arc::clone(numbers));
        let connection = self.connection.clone();
        rt.clone().spawn_named(name, async move {
            for _ in 0..steps {
                let key = below(&rt, KEYS as usize) as u32;
                let number = numbers.fetch_add(1, Ordering::Relaxed);
                match below(&rt, 16) {
                    0..6 => drop(cache.get(&key).await),
                    6..8 => {
                        let load = async move || Ok::<_, ()>((number % 3 > 0).then_some(number));
                        drop(cache.get_or_load(&key, load).await);
                    }
                    8..12 => drop(cache.insert(&key, &number).await),
                    12 => drop(cache.remove(&key).await),
                    13 => drop(cache.clear().await),
                    14 => {
                        connection.cut();
                        rt.yield_now().await;
                        connection.mend();
                    }
                    _ => connection.deliver_some(),
                }
            }
        })
    }
}

/// Waits until each process has received all invalidations. No operation may be running.
async fn barrier(rt: &Sim, engine: &MemoryNode, processes: &[Process]) {
    let truth = remote(rt, engine.client());
    for process in processes {
        process.connection.mend();
        process.connection.ping().await.expect("`ping` should succeed");
    }
    for process in processes {
        for key in 0..KEYS {
            let told = process.cache.get(&key).await.expect("`get` should succeed");
            let is = truth.get(&key).await.expect("`get` should succeed");
            assert_eq!(told, is, "key {key} is stale");
        }
    }
}

async fn race(rt: Sim) {
    rounds(rt, 3, 4).await;
}

async fn rounds(rt: Sim, count: u32, steps: usize) {
    let engine = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
    let processes = [(); 2].map(|()| Process::new(&rt, &engine));
    let numbers = Arc::new(AtomicU64::new(1));
    for _ in 0..count {
        let actors = processes.iter().flat_map(|process| {
            [WORKER, "other"].map(|name| process.act(&rt, &numbers, steps, name))
        });
        for actor in actors.collect::<Vec<_>>() {
            // It may have been dropped at any await.
            drop(actor.await);
        }
        // A removal that has failed or was dropped runs until its replay.
        processes.iter().for_each(|process| process.connection.mend());
        rt.sleep(ms(1_500)).await;
        barrier(&rt, &engine, &processes).await;
    }
}

#[test]
fn nothing_is_stale_after_a_barrier() {
    const LATE: Faults = Faults::new().late_timers(ms(3));
    Sim::explore(Explore::new().seeds(first_seeds(mtaio_test::scaled(50))), race);
    Sim::explore(
        Explore::new().seeds(0..mtaio_test::scaled(25)).schedule(Schedule::Pct(3)).faults(LATE),
        race,
    );
    Sim::explore(Explore::new().seeds(0..mtaio_test::scaled(25)).faults(FAULTS), race);
}

#[test]
fn nothing_is_stale_where_a_call_is_dropped() {
    survives(|rt| rounds(rt, 2, 2));
}

/// With several copies of each key, every node reports its own changes.
#[test]
fn nothing_is_stale_over_several_nodes() {
    let explore = || Explore::new().seeds(first_seeds(mtaio_test::scaled(100)));
    for explore in [explore(), explore().schedule(Schedule::Pct(3)).faults(FAULTS)] {
        Sim::explore(explore, |rt| async move {
            let engines = [(); 3].map(|()| MemoryNode::new(&rt, 1 << 20).unwrap());
            let process = || {
                let mut remote =
                    DistributedCache::<u32, u64>::builder().namespace("mtaio").replication(3);
                let mut told = Vec::new();
                for (engine, name) in engines.iter().zip(crate::cache::shared::NAMES) {
                    let client = engine.client();
                    told.push(client.invalidations(8).unwrap());
                    remote = remote.node(name, client);
                }
                let remote = remote.build(&rt).unwrap();
                let builder = LayeredCache::builder(&remote);
                let builder =
                    told.into_iter().fold(builder, |builder, told| builder.invalidations(told));
                builder.build().unwrap()
            };
            let processes: [Layered; 3] = [process(), process(), process()];
            let actors = processes.iter().enumerate().map(|(number, cache)| {
                let (rt, cache) = (rt.clone(), cache.clone());
                rt.clone().spawn(async move {
                    for turn in 0..6 {
                        let value = 10 * turn + number as u64;
                        match below(&rt, 4) {
                            0 => cache.insert(&1, &value).await.unwrap(),
                            1 => cache.remove(&1).await.unwrap(),
                            _ => drop(cache.get(&1).await.unwrap()),
                        }
                        rt.yield_now().await;
                    }
                })
            });
            for actor in actors.collect::<Vec<_>>() {
                actor.await.unwrap();
            }
            for cache in &processes {
                cache.remote().settled().await;
            }
            // One more write without concurrent ones reaches all nodes.
            processes[0].insert(&1, &1_000).await.unwrap();
            processes[0].remote().settled().await;
            for cache in &processes {
                assert_eq!(cache.get(&1).await.ok(), Some(Some(1_000)));
                cache.remote().settled().await;
            }
        });
    }
}

/// The origin changes, and then the key is removed: an earlier load must not leave the old value anywhere.
#[test]
fn an_overtaken_load_leaves_nothing_behind() {
    survives(|rt| async move {
        let engine = MemoryNode::new(&rt, 1 << 20).unwrap();
        let processes = [(); 2].map(|()| Process::new(&rt, &engine));
        let origin = Arc::new(AtomicU64::new(1));
        let loaders: Vec<_> = processes
            .iter()
            .zip([WORKER, "loader"])
            .map(|(process, name)| {
                let (rt, origin, cache) = (rt.clone(), Arc::clone(&origin), process.cache.clone());
                rt.clone().spawn_named(name, async move {
                    for _ in 0..2 {
                        let load = || async {
                            let value = origin.load(Ordering::SeqCst);
                            rt.yield_now().await;
                            Ok::<_, ()>(Some(value))
                        };
                        cache.get_or_load(&1, load).await.unwrap();
                    }
                })
            })
            .collect();
        let changer = rt.spawn({
            let (rt, origin, cache) = (rt.clone(), Arc::clone(&origin), processes[0].cache.clone());
            async move {
                rt.yield_now().await;
                origin.store(2, Ordering::SeqCst);
                cache.remove(&1).await.unwrap();
            }
        });
        changer.await.unwrap();
        for loader in loaders {
            drop(loader.await);
        }
        barrier(&rt, &engine, &processes).await;
        for process in &processes {
            let load = || async { Ok::<_, ()>(Some(2)) };
            let value = process.cache.get_or_load(&1, load).await.unwrap();
            assert_eq!(value, Some(2), "the newer value should win");
        }
    });
}

type Hook = Arc<Mutex<Option<Box<dyn FnOnce() + Send>>>>;

/// Calls a function when a key is decoded, which a near cache does while it applies invalidations.
struct Hooked(Hook);

impl Codec<u32> for Hooked {
    fn encode(&self, key: &u32, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
        Plain.encode(key, bytes)
    }

    fn decode(&self, bytes: &[u8]) -> Result<u32, CodecError> {
        let hook = self.0.lock().expect("the lock should not be poisoned").take();
        hook.into_iter().for_each(|hook| hook());
        Plain.decode(bytes)
    }
}

/// While one thread applies an invalidation, another one applies it too, and more arrive.
#[test]
fn concurrent_readers_all_apply_invalidations() {
    Sim::run(0, |rt| async move {
        // A batch that fits in the buffer, and one that overflows it.
        for arriving in [1..2_u8, 1..4] {
            let (hook, node) = (Hook::default(), MemoryNode::new(&rt, 1 << 20));
            let remote = DistributedCache::<u32, u64>::builder()
                .namespace("mtaio")
                .key_codec(Hooked(hook.clone()));
            let remote = remote.node("ada", node.unwrap()).build(&rt);
            let remote = remote.unwrap();
            let (invalidator, told) = Invalidations::channel(2).unwrap();
            let cache = LayeredCache::builder(&remote).invalidations(told).build();
            let cache = cache.unwrap();
            for value in [1, 2] {
                for key in 0..4 {
                    remote.insert(&key, &value).await.unwrap();
                    assert_eq!(
                        cache.get(&key).await.ok(),
                        Some(Some(1)),
                        "no invalidation should have arrived yet"
                    );
                }
            }
            let key = |key: u8| format!("mtaio:v1:{key}").into_bytes();
            invalidator.key(key(0));
            let (other, sender) = (cache.clone(), invalidator.clone());
            let last = u32::from(arriving.end) - 1;
            *hook.lock().unwrap() = Some(Box::new(move || {
                assert_eq!(
                    block_on(other.get(&0)).ok(),
                    Some(Some(2)),
                    "the other reader should apply the invalidation too"
                );
                arriving.for_each(|number| sender.key(key(number)));
            }));
            for key in [0, last] {
                assert_eq!(cache.get(&key).await.ok(), Some(Some(2)), "{key}");
            }
        }
    });
}
