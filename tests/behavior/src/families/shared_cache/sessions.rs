//! Values that exist only in a `DistributedCache`, so a miss logs a user out.

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use mtaio::RuntimeExt;
use mtaio::cache::DistributedCache;

use super::cluster::{self, Cluster};
use crate::truth::Truth;
use crate::world::{Error, World, ms};

const SESSIONS: u64 = 8;
/// The time after an outage within which the guide promises the replay, and a little more.
const SETTLE_MS: u64 = 11_000;

struct Sessions<'a> {
    w: &'a World,
    instances: [DistributedCache<u64, u64>; 2],
    truth: Truth,
}

pub(super) async fn run(w: &World, cluster: Cluster) -> Result<(), Error> {
    let start = |instance: usize| {
        cluster::builder(w, &cluster.connections[instance]).default_ttl(ms(3_600_000)).build(w)
    };
    let first = start(0)?;
    // Entropy depends on the time, and each instance needs its own writer id.
    w.sleep(ms(1)).await;
    let sessions = Sessions { w, instances: [first, start(1)?], truth: Truth::new(w) };

    let users = join_all((0..SESSIONS).map(|key| sessions.live(key)));
    let users = users.then(|_| cluster::await_replay(w, sessions.instances[0].replayed()));
    let (injected, ()) = join(cluster.outages, users).await;

    w.sleep(ms(SETTLE_MS)).await;
    for cache in &sessions.instances {
        join_all((0..SESSIONS).map(|key| sessions.read("final", cache, key))).await;
        w.fields("cache", &cache.stats());
    }
    injected
}

impl Sessions<'_> {
    /// Creates a session before the outages, and then updates or removes it.
    async fn live(&self, key: u64) {
        let w = self.w;
        w.sleep(w.about(ms(20), ("login", key))).await;
        self.insert(key, 0).await;

        for step in 1..=w.number("changes", "1 3") {
            w.sleep(ms(400) + w.about(ms(w.number("gap_ms", "1500 4000")), (key, step))).await;
            if w.pick(("logout", key, step)) % 100 < w.number("logout_percent", "0 40") {
                self.truth.invalidate([key]);
                w.outcome("removed", key, &self.instance((key, step)).remove(&key).await);
            } else {
                self.insert(key, step).await;
            }

            if w.flag("reads") {
                w.sleep(w.about(ms(500), ("read", key, step))).await;
                self.read("get", self.instance((key, step + 1)), key).await;
            }
        }
    }

    fn instance(&self, request: (u64, u64)) -> &DistributedCache<u64, u64> {
        &self.instances[self.w.pick(("instance", request)) as usize % 2]
    }

    async fn insert(&self, key: u64, step: u64) {
        let insert = self.instance((key, step)).insert(&key, &step);
        self.w.outcome("inserted", key, &self.truth.insert(key, step, insert).await);
    }

    async fn read(&self, what: &str, cache: &DistributedCache<u64, u64>, key: u64) {
        let read = self.truth.begin_read();
        let result = cache.get(&key).await;
        self.w.outcome(what, key, &result);
        if let Ok(value) = result {
            read.count_get(what, key, value);
        }
    }
}
