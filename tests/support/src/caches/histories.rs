//! A checker for invalidation: no read returns an old version more than 10 s after the last fault.
//!
//! Three instances read a versioned database through the cache. Writers change a row, and then
//! remove its key or its tag, once and without looking at the result. The tests of `mtaio-redis`
//! run the same histories on the simulated Redis.

use std::array;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{join_all, select};
use mtaio::cache::{CacheNode, DistributedCache, Invalidations, LayeredCache};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;

use crate::ms;

pub const INSTANCES: usize = 3;
const KEYS: usize = 12;
const SETTLING_TIME: Duration = Duration::from_secs(10);

/// The nodes, and the network between them and the instances.
#[expect(async_fn_in_trait, reason = "only the simulator runs it")]
pub trait Cluster {
    /// Returns an instance's client of a node.
    fn connect(&self, instance: usize, node: usize) -> (Arc<dyn CacheNode>, Vec<Invalidations>);

    /// Replaces the conditions of all nodes.
    fn set(&self, conditions: &[Condition]);

    /// Removes the data of a node that is down.
    async fn wipe(&self, node: usize);
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    pub is_down: bool,
    pub is_cut_off_from: [bool; INSTANCES],
    pub loses_replies: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Layout {
    Sharded(usize),
    /// Each key is on `copies` of the `nodes`.
    Replicated {
        nodes: usize,
        copies: usize,
    },
}

pub const LAYOUTS: [Layout; 5] = [
    Layout::Sharded(1),
    Layout::Sharded(2),
    Layout::Replicated { nodes: 2, copies: 2 },
    Layout::Replicated { nodes: 3, copies: 2 },
    Layout::Replicated { nodes: 3, copies: 3 },
];

impl Layout {
    pub const fn nodes(self) -> usize {
        match self {
            Self::Sharded(nodes) | Self::Replicated { nodes, .. } => nodes,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Down,
    RestartsEmpty,
    /// The bits are the instances that are cut off.
    Partitioned(usize),
    LostReplies,
    DroppedCallers,
}

#[derive(Clone, Copy, Debug)]
struct Fault {
    kind: Kind,
    node: usize,
    start: Duration,
    end: Duration,
}

impl Fault {
    fn covers(&self, time: Duration) -> bool {
        (self.start..self.end).contains(&time)
    }
}

fn below(rt: &Sim, limit: usize) -> usize {
    (rt.entropy() % limit as u64) as usize
}

/// A random duration in this range of milliseconds, with each order of magnitude equally likely.
fn between(rt: &Sim, min: u32, max: u32) -> Duration {
    let share = below(rt, 1_001) as f64 / 1_000.0;
    ms(min.into()).mul_f64((f64::from(max) / f64::from(min)).powf(share))
}

/// One to four faults. Each starts shortly after the start or the end of the previous one.
fn draw_faults(rt: &Sim, nodes: usize) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut start = Duration::from_secs(5);
    for _ in 0..=below(rt, 4) {
        let partitioned = Kind::Partitioned(1 + below(rt, (1 << INSTANCES) - 1));
        let kinds =
            [Kind::Down, Kind::RestartsEmpty, partitioned, Kind::LostReplies, Kind::DroppedCallers];
        let kind = kinds[below(rt, kinds.len())];
        let end = start + between(rt, 50, 600_000);
        faults.push(Fault { kind, node: below(rt, nodes), start, end });
        start = [start, end][below(rt, 2)] + between(rt, 1, 5_000);
    }
    faults
}

async fn inject(rt: &Sim, cluster: &impl Cluster, nodes: usize, faults: &[Fault]) {
    let begun = rt.now();
    let mut edges: Vec<_> = faults.iter().flat_map(|fault| [fault.start, fault.end]).collect();
    edges.sort();

    for edge in edges {
        rt.sleep_until(begun + edge).await;
        let mut conditions = vec![Condition::default(); nodes];
        for fault in faults.iter().filter(|fault| fault.covers(edge)) {
            let condition = &mut conditions[fault.node];
            match fault.kind {
                Kind::Down | Kind::RestartsEmpty => condition.is_down = true,
                Kind::Partitioned(bits) => {
                    let before = condition.is_cut_off_from;
                    condition.is_cut_off_from =
                        array::from_fn(|at| before[at] || bits >> at & 1 == 1);
                }
                Kind::LostReplies => condition.loses_replies = true,
                Kind::DroppedCallers => {}
            }
        }
        cluster.set(&conditions);

        let restarts = |fault: &&Fault| fault.kind == Kind::RestartsEmpty && fault.start == edge;
        for fault in faults.iter().filter(restarts) {
            cluster.wipe(fault.node).await;
        }
    }
}

/// Two keys share each tag.
fn tag_of(key: u32) -> String {
    (key / 2).to_string()
}

/// Builds an instance's cache, with the defaults or with the guide's configuration.
fn instance(
    rt: &Sim,
    cluster: &impl Cluster,
    number: usize,
    layout: Layout,
    follows_guide: bool,
) -> LayeredCache<u32, u64> {
    let mut shared =
        DistributedCache::<u32, u64>::builder().namespace("mtaio").tags_of(|key, _| [tag_of(*key)]);
    let mut sources = Vec::new();
    for node in 0..layout.nodes() {
        let (client, invalidations) = cluster.connect(number, node);
        shared = shared.node(format!("cache-{node}"), client);
        sources.extend(invalidations);
    }
    shared = match layout {
        Layout::Sharded(_) => shared,
        Layout::Replicated { copies, .. } => shared.replication(copies),
    };
    if follows_guide {
        shared = shared.namespace("users").default_ttl(Duration::from_hours(1));
    }

    let mut layered = LayeredCache::builder(&shared.build(rt).expect("valid settings"))
        .local_ttl(Duration::from_mins(1));
    if follows_guide {
        layered = layered.keep_near_while_unreachable(ms(1_000));
    }
    let layered =
        sources.into_iter().fold(layered, |layered, source| layered.invalidations(source));
    layered.build().expect("valid settings")
}

struct Service {
    rt: Sim,
    caches: [LayeredCache<u32, u64>; INSTANCES],
    versions: [AtomicU64; KEYS],
}

impl Service {
    /// Every third version of a row is its deletion.
    fn row(&self, key: u32) -> Option<u64> {
        Some(self.versions[key as usize].load(Ordering::Relaxed)).filter(|version| version % 3 != 1)
    }

    async fn read(&self, instance: usize, keys: &[u32]) -> Vec<Option<u64>> {
        let load = async |keys: Vec<u32>| {
            let rows = keys.into_iter().filter_map(|key| Some((key, self.row(key)?)));
            let rows: Vec<_> = rows.collect();
            self.rt.sleep(between(&self.rt, 1, 300)).await;
            Ok::<_, ()>(rows)
        };
        self.caches[instance].get_or_load_many(keys, load).await.expect("the origin never fails")
    }

    async fn write(&self, instance: usize, key: u32, patience: Duration) {
        let cache = &self.caches[instance];
        self.versions[key as usize].fetch_add(1, Ordering::Relaxed);
        let invalidation = async {
            match below(&self.rt, 4) {
                0 => cache.invalidate_tag(&tag_of(key)).await,
                1 => cache.remove_many(&[key ^ 1, key]).await,
                _ => cache.remove(&key).await,
            }
        };
        select(pin!(invalidation), pin!(self.rt.sleep(patience))).await;
    }

    /// Reads or writes at a random time near `edge`.
    async fn act(&self, edge: Duration, faults: &[Fault], last_fault: Duration) {
        let rt = &self.rt;
        let offset = between(rt, 1, 4_000);
        let time = if below(rt, 3) == 0 { edge.saturating_sub(offset) } else { edge + offset };
        rt.sleep(time).await;

        let instance = below(rt, INSTANCES);
        let key = below(rt, KEYS) as u32;
        // Later writes would only hide what the faults have left behind.
        if below(rt, 4) == 0 && time < last_fault {
            let is_dropped =
                faults.iter().any(|it| it.kind == Kind::DroppedCallers && it.covers(time));
            let patience = if is_dropped { ms(below(rt, 4) as u64) } else { SETTLING_TIME };
            self.write(instance, key, patience).await;
            // Someone usually looks at a row that has just changed.
            self.read(below(rt, INSTANCES), &[key]).await;
        } else {
            self.read(instance, &[key, key ^ 1, key ^ 2][..=below(rt, 3)]).await;
        }
    }
}

/// Runs a random history on `cluster`, and panics if a read is stale for too long.
pub async fn check(rt: &Sim, cluster: &impl Cluster, layout: Layout) {
    let follows_guide = below(rt, 2) == 0;
    let caches = array::from_fn(|number| instance(rt, cluster, number, layout, follows_guide));
    let service = Service { rt: rt.clone(), caches, versions: Default::default() };
    let keys: Vec<u32> = (0..KEYS as u32).collect();
    for instance in 0..INSTANCES {
        service.read(instance, &keys).await;
    }

    let faults = draw_faults(rt, layout.nodes());
    let last_fault = faults.iter().map(|fault| fault.end).max().expect("there is a fault");
    let settled = rt.now() + last_fault + SETTLING_TIME;
    let edges = faults.iter().flat_map(|fault| [fault.start, fault.end]);
    let actions =
        edges.flat_map(|edge| [edge; 16]).map(|edge| service.act(edge, &faults, last_fault));

    let checks = async {
        inject(rt, cluster, layout.nodes(), &faults).await;
        // Look again when records of absence have expired, and then tombstones and near values.
        for later in [0, 6, 70] {
            rt.sleep_until(settled + Duration::from_secs(later)).await;
            let reads = (0..INSTANCES * KEYS).map(async |number| {
                let (instance, key) = (number / KEYS, keys[number % KEYS]);
                assert_eq!(
                    service.read(instance, &[key]).await,
                    [service.row(key)],
                    "instance {instance} should see the last version of key {key} after {later} more \
                     seconds: {layout:?}, {follows_guide}, {faults:#?}"
                );
            });
            join_all(reads).await;
        }
    };
    futures_util::future::join(checks, join_all(actions)).await;
    // Let background writes end.
    rt.sleep(SETTLING_TIME).await;
}
