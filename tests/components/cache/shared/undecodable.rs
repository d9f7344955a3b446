//! A shared value that can't be decoded stays, and the near cache keeps the loaded one.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::cell::Cell;
use std::io;
use std::time::Duration;

use futures::future::join;
use mtaio::RuntimeExt;
use mtaio::cache::{
    CacheNode, DistributedCache, DistributedCacheBuilder, FaultNode, Invalidations, Json,
    LayeredCache, LayeredCacheBuilder, Link, MemoryNode, NodeFaults, Plain, Postcard,
};
use mtaio::time::timeout;
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::ms;
use serde::{Deserialize, Serialize};

use crate::cache::shared::replays::{HOUR, SECOND};
use crate::cache::shared::{NAMES, three};

pub const MINUTE: Duration = Duration::from_mins(1);

/// Neither may appear in the log.
pub const KEY: &str = "secret-key";
const NAME: &str = "secret-name";

#[derive(Clone, Serialize, Deserialize)]
struct OldUser {
    name: String,
}

/// The next release adds a field.
#[derive(Clone, Serialize, Deserialize)]
pub struct User {
    name: String,
    age: u32,
}

pub type Users = LayeredCache<String, User>;

pub fn user(age: u32) -> User {
    User { name: NAME.to_owned(), age }
}

pub fn users() -> DistributedCacheBuilder<String, User, Plain, Json> {
    DistributedCache::builder().namespace("users").codec(Json)
}

/// Returns the age of the user with `KEY`. A load takes 10 ms, and fails if `origin` is `None`.
pub async fn read(rt: &Sim, cache: &Users, origin: Option<u32>) -> Option<u32> {
    let load = async || {
        rt.sleep(ms(10)).await;
        origin.map(|age| Some(user(age))).ok_or_else(|| io::Error::from(io::ErrorKind::TimedOut))
    };
    Some(cache.get_or_load(&KEY.to_owned(), load).await.ok()??.age)
}

/// Two releases on one server. The older one has stored `KEY`.
struct Deploy {
    server: MemoryNode,
    old: DistributedCache<String, OldUser>,
    /// The newer one's connection.
    node: FaultNode<MemoryNode>,
    new: DistributedCache<String, User>,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Remove,
    Replace,
    Clear,
    /// Invalidates a tag that only the old release's value has.
    OldTag,
    /// Invalidates a tag that only the new release's value has.
    NewTag,
}

const CHANGES: [Change; 5] =
    [Change::Remove, Change::Replace, Change::Clear, Change::OldTag, Change::NewTag];

impl Deploy {
    async fn new(rt: &Sim) -> Self {
        let server = MemoryNode::new(rt, 1 << 20).unwrap();
        let old = DistributedCache::<String, OldUser>::builder().namespace("users").codec(Json);
        let old = old.tags_of(|_, _| ["old"]).node("ada", server.client()).build(rt).unwrap();
        let node = FaultNode::new(rt, server.client(), NodeFaults::new()).unwrap();
        let new = users().tags_of(|_, _| ["new"]).node("ada", node.clone()).build(rt).unwrap();

        let deploy = Self { server, old, node, new };
        deploy.insert_old(KEY).await;
        deploy
    }

    fn layered(&self, has_invalidations: bool) -> LayeredCacheBuilder<String, User> {
        let builder = LayeredCache::builder(&self.new).local_ttl(MINUTE);
        match has_invalidations {
            true => builder.invalidations(self.node.node().invalidations(100).unwrap()),
            false => builder,
        }
    }

    async fn insert_old(&self, key: &str) {
        self.old.insert(&key.to_owned(), &OldUser { name: NAME.to_owned() }).await.unwrap();
    }

    async fn change(&self, change: Change) {
        match change {
            Change::Remove => self.old.remove(&KEY.to_owned()).await.unwrap(),
            Change::Replace => self.insert_old(KEY).await,
            Change::Clear => self.old.clear().await.unwrap(),
            Change::OldTag => self.old.invalidate_tag("old").await.unwrap(),
            Change::NewTag => self.old.invalidate_tag("new").await.unwrap(),
        }
    }

    async fn bytes(&self) -> Vec<u8> {
        self.server.get(format!("users:v1:{KEY}").as_bytes()).await.unwrap().unwrap()
    }
}

fn assert_warns_of(log: &Recorder, type_name: &str, count: usize) {
    let lines: Vec<_> = log.events().iter().map(|event| event.line("")).collect();
    assert_eq!(lines.len(), count, "{lines:#?}");
    for line in lines {
        assert!(line.contains("raise `schema`") && line.contains("check the codec"), "{line}");
        assert!(line.contains(type_name) && line.contains("namespace=\"users\""), "{line}");
        assert!(!line.contains("secret") && !line.contains("missing field"), "{line}");
    }
}

#[test]
fn a_new_field_without_a_new_schema_costs_one_load_and_one_warning() {
    for has_invalidations in [false, true] {
        let log = Recorder::warnings();
        let _guard = set_subscriber(log.clone());
        Sim::run(0, async |rt| {
            let deploy = Deploy::new(&rt).await;
            let bytes = deploy.bytes().await;
            let cache = deploy.layered(has_invalidations).build().unwrap();

            for _ in 0..1_000 {
                assert_eq!(read(&rt, &cache, Some(36)).await, Some(36));
            }

            let stats = cache.stats();
            assert_eq!((stats.local.loads, stats.unkept), (1, 0));
            assert_eq!((stats.remote.hits, stats.remote.writes, stats.remote.damaged), (0, 0, 0));
            assert_eq!(deploy.bytes().await, bytes);
            assert!(deploy.old.get(&KEY.to_owned()).await.unwrap().is_some());
        });
        assert_warns_of(&log, "undecodable::User", 1);
    }
}

#[test]
fn a_type_that_the_codec_cannot_read_back_is_loaded_once_a_minute() {
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Shape {
        Circle { radius: u32 },
    }

    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let shared = DistributedCache::<String, Shape>::builder().namespace("users");
        let shared = shared.codec(Postcard).node("ada", MemoryNode::new(&rt, 1 << 20).unwrap());
        let cache =
            LayeredCache::builder(&shared.build(&rt).unwrap()).local_ttl(MINUTE).build().unwrap();

        for _ in 0..1_200 {
            let load = async || io::Result::Ok(Some(Shape::Circle { radius: 1 }));
            cache.get_or_load(&KEY.to_owned(), load).await.unwrap().unwrap();
            rt.sleep(SECOND).await;
        }
        assert_eq!(cache.stats().local.loads, 20);
    });
    // In every fifth minute, the shared value has expired.
    assert_warns_of(&log, "Shape", 16);
}

#[test]
fn a_value_whose_key_changes_during_the_load_is_not_kept() {
    for change in CHANGES {
        for (has_invalidations, keeps_near) in [(false, false), (false, true), (true, false)] {
            Sim::run(0, async |rt| {
                let deploy = Deploy::new(&rt).await;
                let mut cache = deploy.layered(has_invalidations).stale_on_error(HOUR);
                if keeps_near {
                    cache = cache.keep_near_while_unreachable(SECOND);
                }
                let cache = cache.build().unwrap();

                let changed = async {
                    rt.sleep(ms(5)).await;
                    deploy.change(change).await;
                };
                assert_eq!(join(read(&rt, &cache, Some(36)), changed).await.0, Some(36));

                let case = format!("{change:?}, {has_invalidations}, {keeps_near}");
                assert_eq!(read(&rt, &cache, None).await, None, "{case}");
                rt.sleep(30 * MINUTE).await;
                assert_eq!(read(&rt, &cache, None).await, None, "{case}");
                assert_eq!(read(&rt, &cache, Some(37)).await, Some(37), "{case}");
            });
        }
    }
}

#[test]
fn a_change_after_the_load_is_seen_when_it_is_reported_or_after_the_local_ttl() {
    for change in CHANGES {
        for has_invalidations in [false, true] {
            Sim::run(0, async |rt| {
                let deploy = Deploy::new(&rt).await;
                let cache = deploy.layered(has_invalidations).build().unwrap();
                read(&rt, &cache, Some(36)).await;

                deploy.change(change).await;

                // Like any near entry, it is only dropped for the tags of its own value.
                let is_reported = has_invalidations && !matches!(change, Change::OldTag);
                let expected = if is_reported { 37 } else { 36 };
                let case = format!("{change:?}, {has_invalidations}");
                assert_eq!(read(&rt, &cache, Some(37)).await, Some(expected), "{case}");
                rt.sleep(MINUTE).await;
                assert_eq!(read(&rt, &cache, Some(37)).await, Some(37), "{case}");
            });
        }
    }
}

#[test]
fn the_caches_own_changes_apply_immediately_during_and_after_the_load() {
    for change in [Change::Remove, Change::Clear, Change::NewTag] {
        for delay in [ms(5), ms(15)] {
            Sim::run(0, async |rt| {
                let deploy = Deploy::new(&rt).await;
                let cache = deploy.layered(false).stale_on_error(HOUR).build().unwrap();

                let changed = async {
                    rt.sleep(delay).await;
                    match change {
                        Change::Remove => cache.remove(&KEY.to_owned()).await.unwrap(),
                        Change::Clear => cache.clear().await.unwrap(),
                        _ => cache.invalidate_tag("new").await.unwrap(),
                    }
                };
                join(read(&rt, &cache, Some(36)), changed).await;

                assert_eq!(read(&rt, &cache, None).await, None, "{change:?} after {delay:?}");
                assert_eq!(read(&rt, &cache, Some(37)).await, Some(37));
                assert_eq!(read(&rt, &cache, Some(38)).await, Some(37), "should be cached again");
            });
        }
    }
}

#[test]
fn a_value_is_not_kept_if_the_second_read_fails() {
    Sim::run(0, async |rt| {
        let deploy = Deploy::new(&rt).await;
        let cache = deploy.layered(false).stale_on_error(HOUR).build().unwrap();

        let outage = async {
            rt.sleep(ms(5)).await;
            deploy.node.set_link(Link::Down);
        };
        assert_eq!(join(read(&rt, &cache, Some(36)), outage).await.0, Some(36));

        assert_eq!(read(&rt, &cache, None).await, None);
        assert_eq!(cache.stats().unkept, 1);
    });
}

#[test]
fn the_loaded_value_expires_with_the_shared_one_and_is_then_shared_again() {
    Sim::run(0, async |rt| {
        let deploy = Deploy::new(&rt).await;
        let cache = deploy.layered(true).refresh_ahead(0.5).build().unwrap();
        let bytes = deploy.bytes().await;
        let refreshed = async |age| {
            let load = async move || io::Result::Ok(Some(user(age)));
            cache.get_or_refresh(&KEY.to_owned(), load).await.unwrap().unwrap().age
        };

        rt.sleep(5 * MINUTE - 10 * SECOND).await;
        assert_eq!(refreshed(36).await, 36);
        rt.sleep(9 * SECOND).await;
        assert_eq!(refreshed(37).await, 36);
        assert_eq!(deploy.bytes().await, bytes);

        rt.sleep(2 * SECOND).await;
        assert_eq!(refreshed(38).await, 38);
        assert_eq!(deploy.new.get(&KEY.to_owned()).await.unwrap().unwrap().age, 38);
    });
}

#[test]
fn a_refresh_warns_of_an_undecodable_value_and_leaves_it() {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let deploy = Deploy::new(&rt).await;
        let cache = deploy.layered(false).refresh_ahead(0.1).build().unwrap();
        cache.insert(&KEY.to_owned(), &user(36)).await.unwrap();
        deploy.insert_old(KEY).await;
        let bytes = deploy.bytes().await;

        rt.sleep(40 * SECOND).await;
        let load = async || io::Result::Ok(Some(user(37)));
        cache.get_or_refresh(&KEY.to_owned(), load).await.unwrap();
        rt.sleep(5 * SECOND).await;

        assert_eq!(deploy.bytes().await, bytes);
    });
    assert_warns_of(&log, "undecodable::User", 1);
}

#[test]
fn a_long_keep_near_while_unreachable_still_applies() {
    Sim::run(0, async |rt| {
        let deploy = Deploy::new(&rt).await;
        let cache = deploy.layered(false).keep_near_while_unreachable(3 * MINUTE).build().unwrap();
        read(&rt, &cache, Some(36)).await;

        rt.sleep(2 * MINUTE).await;
        assert_eq!(read(&rt, &cache, Some(37)).await, Some(36));
        rt.sleep(MINUTE).await;
        assert_eq!(read(&rt, &cache, Some(37)).await, Some(37));
    });
}

#[test]
fn each_key_of_a_batch_is_checked_by_itself() {
    Sim::run(0, async |rt| {
        let deploy = Deploy::new(&rt).await;
        let cache = deploy.layered(false).build().unwrap();
        let keys = ["shared", "missing", KEY, "old", "absent"].map(str::to_owned);
        deploy.new.insert(&keys[0], &user(0)).await.unwrap();
        deploy.insert_old("old").await;
        deploy.insert_old("absent").await;

        let round = Cell::new(0);
        let load = async |keys: Vec<String>| {
            round.set(round.get() + 1);
            if round.get() == 1 {
                deploy.change(Change::Remove).await;
            }
            let found = keys.into_iter().filter(|key| key != "absent");
            io::Result::Ok(found.map(|key| (key, user(round.get()))).collect::<Vec<_>>())
        };
        let ages = async || -> Vec<_> {
            let users = cache.get_or_load_many(&keys, load).await.unwrap();
            users.into_iter().map(|user| user.map(|user| user.age)).collect()
        };

        assert_eq!(ages().await, [Some(0), Some(1), Some(1), Some(1), None]);
        assert_eq!(ages().await, [Some(0), Some(1), Some(2), Some(1), None]);
        assert_eq!(cache.stats().local.loads, 6, "only the removed key should be loaded again");
        let old = deploy.old.get_many(&keys[3..]).await.unwrap();
        assert!(old.iter().all(Option::is_some), "the old release should keep its values");
    });
}

#[test]
fn an_absence_that_is_not_cached_needs_no_second_read() {
    Sim::run(0, async |rt| {
        let deploy = Deploy::new(&rt).await;
        let cache = deploy.layered(false).absent_ttl(None).build().unwrap();

        let load = async || {
            deploy.node.set_link(Link::Down);
            io::Result::Ok(None)
        };
        assert!(cache.get_or_load(&KEY.to_owned(), load).await.unwrap().is_none());
        assert_eq!(cache.stats().remote.quorums_missed, 0);
    });
}

#[test]
fn a_waiter_takes_over_from_a_caller_that_leaves_during_the_second_read() {
    Sim::run(0, async |rt| {
        let deploy = Deploy::new(&rt).await;
        deploy.node.set_faults(NodeFaults::new().latency(ms(20), ms(20))).unwrap();
        let cache = deploy.layered(false).build().unwrap();

        let has_loaded = Cell::new(false);
        let load = async || {
            has_loaded.set(true);
            io::Result::Ok(Some(user(36)))
        };
        let key = KEY.to_owned();
        let leaving = async {
            let mut call = Box::pin(cache.get_or_load(&key, load));
            while !has_loaded.get() {
                assert!(timeout(&rt, ms(1), &mut call).await.is_err());
            }
        };
        let waiting = async {
            rt.sleep(ms(1)).await;
            read(&rt, &cache, Some(37)).await
        };

        assert_eq!(join(leaving, waiting).await.1, Some(37));
        assert_eq!(read(&rt, &cache, Some(38)).await, Some(37));
    });
}

#[test]
fn the_value_is_loaded_again_after_a_lost_invalidation_connection() {
    for delay in [ms(5), ms(15)] {
        Sim::run(0, async |rt| {
            let deploy = Deploy::new(&rt).await;
            let (invalidator, invalidations) = Invalidations::channel(10).unwrap();
            let cache = deploy.layered(false).invalidations(invalidations).build().unwrap();

            let lost = async {
                rt.sleep(delay).await;
                invalidator.lost();
            };
            join(read(&rt, &cache, Some(36)), lost).await;

            assert_eq!(read(&rt, &cache, Some(37)).await, Some(37));
            assert_eq!(read(&rt, &cache, Some(38)).await, Some(37));
        });
    }
}

#[test]
fn a_replica_with_an_older_decodable_value_changes_nothing() {
    for behind in 0..3 {
        Sim::run(0, async |rt| {
            let nodes = three(&rt, ms(2));
            let mut old = DistributedCache::<String, OldUser>::builder().namespace("users");
            let mut new = users();
            for (name, node) in NAMES.into_iter().zip(&nodes) {
                old = old.node(name, node.clone());
                new = new.node(name, node.clone());
            }
            let old = old.codec(Json).replication(3).build(&rt).unwrap();
            let cache =
                LayeredCache::builder(&new.replication(3).build(&rt).unwrap()).local_ttl(MINUTE);
            let cache = cache.build().unwrap();

            let key = KEY.to_owned();
            let stored = format!("users:v1:{KEY}");
            cache.insert(&key, &user(35)).await.unwrap();
            cache.invalidate_local(&key);
            rt.sleep(SECOND).await;
            let outdated = nodes[behind].get(stored.as_bytes()).await.unwrap().unwrap();
            old.insert(&key, &OldUser { name: NAME.to_owned() }).await.unwrap();
            old.settled().await;
            nodes[behind].insert(stored.as_bytes(), &outdated, None).await.unwrap();

            assert_eq!(read(&rt, &cache, Some(36)).await, Some(36));
            assert_eq!(read(&rt, &cache, Some(37)).await, Some(36));
            rt.sleep(SECOND).await;
            assert_eq!(cache.stats().remote.writes, 1, "only the insertion should be written");
            assert!(old.get(&key).await.unwrap().is_some());
            old.settled().await;
        });
    }
}
