//! An error that a shared cache doesn't return is logged with its cause, but with no key or value.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::cache::{
    CacheNode, Codec, CodecError, DistributedCache, Invalidations, Json, LayeredCache, MemoryNode,
    NodeError, NodeFuture,
};
use mtaio::monitor::{Page, Registry};
use mtaio::{Ambient, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::ms;

use crate::cache::shared::NAMES;
use crate::cache::shared::replays::{HOUR, SECOND};
use crate::cache::shared::undecodable::{KEY, MINUTE, User, read, user, users};

#[derive(Clone, Copy, PartialEq)]
enum Call {
    Read,
    ReadMany,
    Write,
}

/// Returns the error for a call with this key, if it fails.
type Rule = fn(Call, &str) -> Option<NodeError>;

const HEALTHY: Rule = |_, _| None;
const WRONG_PASSWORD: Rule = |_, _| Some(NodeError::refused("WRONGPASS invalid password"));
const FULL: Rule = |call, _| (call == Call::Write).then(|| NodeError::full("OOM"));
const DOWN: Rule = |_, _| Some(NodeError::unavailable("connection refused"));
/// Redis's clients report this as an outage, since it ends with the failover.
const READ_ONLY: Rule = |call, _| (call == Call::Write).then(|| NodeError::unavailable("READONLY"));
const DENIED: Rule = |_, key| Some(denied(key));

fn denied(key: &str) -> NodeError {
    NodeError::refused(format!("NOPERM no permissions to access the '{key}' key"))
}

/// A node whose calls fail according to a rule.
#[derive(Clone)]
struct Server {
    rt: Sim,
    memory: MemoryNode,
    rule: Arc<Mutex<Rule>>,
    /// How long a failure takes.
    delay: Duration,
}

impl Server {
    fn new(rt: &Sim, rule: Rule) -> Self {
        let memory = MemoryNode::new(rt, 1 << 20).unwrap();
        Self { rt: rt.clone(), memory, rule: Arc::new(Mutex::new(rule)), delay: Duration::ZERO }
    }

    fn set(&self, rule: Rule) {
        *self.rule.lock().unwrap() = rule;
    }

    fn shared(&self) -> DistributedCache<String, User> {
        users().node("ada", self.clone()).build(&self.rt).unwrap()
    }

    fn check<'a, T: 'a>(
        &'a self,
        call: Call,
        key: &[u8],
        reply: NodeFuture<'a, T>,
    ) -> NodeFuture<'a, T> {
        let rule = *self.rule.lock().unwrap();
        let Some(error) = rule(call, &String::from_utf8_lossy(key)) else { return reply };
        Box::pin(async move {
            self.rt.sleep(self.delay).await;
            Err(error)
        })
    }
}

impl CacheNode for Server {
    mtaio_test::non_atomic_insert_if!();

    fn get<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
        self.check(Call::Read, key, self.memory.get(key))
    }

    fn get_many<'a>(&'a self, keys: &'a [&'a [u8]]) -> NodeFuture<'a, Vec<Option<Vec<u8>>>> {
        self.check(Call::ReadMany, keys[0], self.memory.get_many(keys))
    }

    fn insert<'a>(
        &'a self,
        key: &'a [u8],
        value: &'a [u8],
        ttl: Option<Duration>,
    ) -> NodeFuture<'a, ()> {
        self.check(Call::Write, key, self.memory.insert(key, value, ttl))
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, bool> {
        self.check(Call::Write, key, self.memory.remove(key))
    }

    fn clear<'a>(&'a self, prefix: &'a [u8]) -> NodeFuture<'a, ()> {
        self.check(Call::Write, prefix, self.memory.clear(prefix))
    }

    fn ping(&self) -> NodeFuture<'_, ()> {
        self.memory.ping()
    }
}

/// Runs `scenario`, and returns the caches' warnings, none of which may quote a key or a value.
fn warnings<F: Future<Output = ()>>(scenario: impl FnOnce(Sim) -> F) -> Vec<String> {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, scenario);

    let events = log.events().into_iter().filter(|event| event.target == "mtaio::cache");
    let lines: Vec<_> = events.map(|event| event.line("")).collect();
    assert!(lines.iter().all(|line| !line.contains("secret")), "{lines:#?}");
    lines
}

#[track_caller]
fn assert_each_names(lines: &[String], count: usize, cause: &str) {
    assert_eq!(lines.len(), count, "expected {cause:?}: {lines:#?}");
    assert!(lines.iter().all(|line| line.contains(cause)), "expected {cause:?}: {lines:#?}");
}

#[test]
fn a_nodes_error_is_logged_once_a_minute_until_it_recovers() {
    let unknown_command: Rule = |call, key| {
        let text = format!("ERR unknown command 'SET', with args: '{key}' 'secret-name'");
        (call == Call::Write).then(|| NodeError::refused(text))
    };
    let with_detail: Rule = |_, _| Some(NodeError::refused("violates a check\nDETAIL: (secret)"));

    for (rule, cause) in [
        (WRONG_PASSWORD, "node=\"ada\" error=\"the node rejected the call: WRONGPASS"),
        (DENIED, "NOPERM no permissions to access the 'users:v1...\""),
        (FULL, "the node is full: OOM"),
        // These two open the breaker, which must not hide the cause.
        (DOWN, "connection refused"),
        (READ_ONLY, "READONLY"),
        (unknown_command, "unknown command 'SET'"),
        (with_detail, "violates a check"),
    ] {
        let lines = warnings(async |rt: Sim| {
            let server = Server::new(&rt, rule);
            let cache = LayeredCache::builder(&server.shared()).local_ttl(MINUTE).build().unwrap();
            for _ in 0..500 {
                assert_eq!(read(&rt, &cache, Some(36)).await, Some(36));
                rt.sleep(ms(290)).await;
            }

            server.set(HEALTHY);
            rt.sleep(2 * MINUTE).await;
            assert_eq!(read(&rt, &cache, Some(37)).await, Some(37));
            assert_eq!(read(&rt, &cache, Some(38)).await, Some(37), "should be cached again");
        });
        assert_each_names(&lines, 3, cause);
    }
}

#[test]
fn a_value_that_is_too_large_is_logged() {
    let lines = warnings(async |rt: Sim| {
        let shared = users().max_value_size(10).node("ada", Server::new(&rt, HEALTHY));
        let cache =
            LayeredCache::builder(&shared.build(&rt).unwrap()).local_ttl(MINUTE).build().unwrap();
        for _ in 0..3 {
            assert_eq!(read(&rt, &cache, Some(36)).await, Some(36));
        }
    });
    assert_each_names(&lines, 1, "User` has 31 bytes, but `max_value_size` is 10");
}

/// Fails with a message that quotes its input.
struct Broken;

impl<T> Codec<T> for Broken {
    fn encode(&self, _: &T, _: &mut Vec<u8>) -> Result<(), CodecError> {
        Err("can't encode `secret`".into())
    }

    fn decode(&self, _: &[u8]) -> Result<T, CodecError> {
        Err("can't decode `secret`".into())
    }
}

#[test]
fn a_codec_that_cannot_encode_is_logged_without_its_message() {
    for is_for_keys in [false, true] {
        let lines = warnings(async |rt: Sim| {
            let shared = users().node("ada", Server::new(&rt, HEALTHY));
            let shared = match is_for_keys {
                true => shared.key_codec(Broken).build(&rt),
                false => shared.codec(Broken).build(&rt),
            };
            let cache = LayeredCache::builder(&shared.unwrap()).local_ttl(MINUTE).build().unwrap();
            assert_eq!(read(&rt, &cache, Some(36)).await, Some(36));
        });
        assert_each_names(&lines, 1, "User`: check the codec");
    }
}

#[test]
fn an_invalidation_whose_key_cannot_be_decoded_is_logged() {
    let lines = warnings(async |rt: Sim| {
        let (invalidator, invalidations) = Invalidations::channel(10).unwrap();
        let shared = Server::new(&rt, HEALTHY).shared();
        let cache = LayeredCache::builder(&shared).invalidations(invalidations).build().unwrap();

        invalidator.key(*b"users:v1:secret\xff");
        read(&rt, &cache, Some(36)).await;
    });
    assert_each_names(&lines, 1, "String");
}

#[test]
fn a_value_of_another_key_is_logged_without_either_key() {
    let lines = warnings(async |rt: Sim| {
        let server = Server::new(&rt, HEALTHY);
        let shared = server.shared();
        shared.insert(&"secret-too".to_owned(), &user(1)).await.unwrap();
        let bytes = server.get(b"users:v1:secret-too").await.unwrap().unwrap();
        server.insert(format!("users:v1:{KEY}").as_bytes(), &bytes, None).await.unwrap();

        let cache = LayeredCache::builder(&shared).local_ttl(MINUTE).build().unwrap();
        assert_eq!(read(&rt, &cache, Some(36)).await, Some(36));
    });
    assert_each_names(&lines, 1, "belongs to another key");
}

#[test]
fn an_error_that_the_caller_gets_is_not_logged() {
    let lines = warnings(async |rt: Sim| {
        let shared = Server::new(&rt, WRONG_PASSWORD).shared();
        let cache = LayeredCache::builder(&shared).local_ttl(MINUTE).build().unwrap();
        let key = KEY.to_owned();

        assert!(shared.get(&key).await.is_err());
        assert!(cache.get(&key).await.is_err());
        assert!(cache.insert(&key, &user(36)).await.is_err());
    });
    assert_eq!(lines, [""; 0]);
}

#[test]
fn an_error_that_an_older_value_replaces_is_logged() {
    for is_stale in [false, true] {
        let lines = warnings(async |rt: Sim| {
            let server = Server::new(&rt, if is_stale { HEALTHY } else { WRONG_PASSWORD });
            let cache = LayeredCache::builder(&server.shared()).local_ttl(MINUTE);
            let cache = match is_stale {
                true => cache.stale_on_error(HOUR),
                false => cache.keep_near_while_unreachable(HOUR),
            };
            let cache = cache.build().unwrap();
            read(&rt, &cache, Some(36)).await;

            rt.sleep(2 * MINUTE).await;
            server.set(WRONG_PASSWORD);
            assert!(cache.get(&KEY.to_owned()).await.unwrap().is_some());
        });
        assert_each_names(&lines, if is_stale { 1 } else { 2 }, "WRONGPASS");
    }
}

#[test]
fn a_failed_step_of_a_refresh_is_logged() {
    let no_claims: Rule = |_, key| key.contains("refresh").then(|| denied(key));
    let no_values: Rule = |call, key| FULL(call, key).filter(|_| key.starts_with("users:v1:"));

    for (rule, cause) in [(WRONG_PASSWORD, "WRONGPASS"), (no_claims, "NOPERM"), (no_values, "OOM")]
    {
        let mut lines = warnings(async |rt: Sim| {
            let server = Server::new(&rt, HEALTHY);
            let cache = LayeredCache::builder(&server.shared())
                .local_ttl(MINUTE)
                .refresh_ahead(0.1)
                .build()
                .unwrap();
            read(&rt, &cache, Some(36)).await;

            rt.sleep(40 * SECOND).await;
            server.set(rule);
            let load = async || io::Result::Ok(Some(user(37)));
            cache.get_or_refresh(&KEY.to_owned(), load).await.unwrap();
            rt.sleep(5 * SECOND).await;
        });
        lines.retain(|line| !line.contains("a background refresh failed"));
        assert_each_names(&lines, 1, cause);
    }
}

#[test]
fn a_tag_that_cannot_be_read_is_logged() {
    let lines = warnings(async |rt: Sim| {
        let server = Server::new(&rt, HEALTHY);
        let shared = users().tags_of(|_, _| ["all"]).node("ada", server.clone());
        let shared = shared.build(&rt).unwrap();
        shared.insert(&KEY.to_owned(), &user(36)).await.unwrap();

        server.set(|_, key| key.contains("tag:").then(|| denied(key)));
        assert!(shared.get(&KEY.to_owned()).await.unwrap().is_none());
    });
    assert_each_names(&lines, 1, "NOPERM");
}

#[test]
fn a_batch_that_falls_back_to_single_reads_is_logged() {
    let lines = warnings(async |rt: Sim| {
        let server = Server::new(&rt, |call, key| (call == Call::ReadMany).then(|| denied(key)));
        server.shared().get_many(&[KEY.to_owned(), "bob".to_owned()]).await.unwrap();
    });
    assert_each_names(&lines, 1, "NOPERM");
}

#[test]
fn a_clear_marker_that_cannot_be_checked_is_logged() {
    let lines = warnings(async |rt: Sim| {
        let server = Server::new(&rt, |_, key| key.ends_with("cleared").then(|| denied(key)));
        let cache = LayeredCache::builder(&server.shared()).local_ttl(MINUTE).build().unwrap();
        read(&rt, &cache, Some(36)).await;
    });
    assert_each_names(&lines, 1, "NOPERM");
}

#[test]
fn a_replica_that_fails_while_the_others_make_a_quorum_is_logged() {
    // After a delay, the write's caller has already left.
    for (call, delay) in [(Call::Read, ms(0)), (Call::Write, ms(0)), (Call::Write, ms(100))] {
        let lines = warnings(async |rt: Sim| {
            let servers = NAMES.map(|_| Server { delay, ..Server::new(&rt, HEALTHY) });
            let nodes = NAMES.into_iter().zip(&servers);
            let shared = nodes.fold(users(), |cache, (name, node)| cache.node(name, node.clone()));
            let shared = shared.replication(3).build(&rt).unwrap();
            let key = KEY.to_owned();
            let first = shared.nodes_of(&key).unwrap()[0];
            servers[NAMES.iter().position(|name| *name == first).unwrap()].set(WRONG_PASSWORD);

            match call {
                Call::Write => shared.insert(&key, &user(36)).await.unwrap(),
                _ => assert!(shared.get(&key).await.unwrap().is_none()),
            }
            shared.settled().await;
        });
        assert_each_names(&lines, 1, "WRONGPASS");
    }
}

#[test]
fn the_warnings_of_replays_quote_no_key() {
    let denies_writes: Rule = |call, key| (call == Call::Write).then(|| denied(key));
    for rule in [DENIED, denies_writes] {
        let lines = warnings(async |rt: Sim| {
            let shared = Server::new(&rt, rule).shared();
            shared.remove(&KEY.to_owned()).await.unwrap_err();
            rt.sleep(10 * SECOND).await;
        });
        assert!(lines[0].contains("NOPERM"), "{lines:#?}");
    }
}

#[test]
fn an_open_breaker_does_not_hide_why_a_replica_misses_batches() {
    for delay in [ms(0), ms(10)] {
        let lines = warnings(async |rt: Sim| {
            let servers =
                [DOWN, HEALTHY, HEALTHY].map(|rule| Server { delay, ..Server::new(&rt, rule) });
            let nodes = NAMES.into_iter().zip(&servers);
            let shared = nodes.fold(users(), |cache, (name, node)| cache.node(name, node.clone()));
            let shared = shared.replication(3).build(&rt).unwrap();

            for _ in 0..500 {
                shared.remove_many(&[KEY.to_owned(), "bob".to_owned()]).await.unwrap();
                rt.sleep(ms(290)).await;
            }
            servers[0].set(HEALTHY);
            shared.replayed().await.unwrap();
        });
        assert!(lines.len() > 1, "{lines:#?}");
        assert!(lines.iter().all(|line| line.contains("connection refused")), "{lines:#?}");
    }
}

#[test]
fn a_callers_deadline_is_not_logged_as_a_nodes_failure() {
    let lines = warnings(async |rt: Sim| {
        let shared = Server { delay: ms(100), ..Server::new(&rt, DOWN) }.shared();
        let keys = [KEY.to_owned(), "bob".to_owned()];

        let deadline = Ambient::current().with_deadline(rt.now() + ms(10));
        assert!(deadline.attach(shared.get_many(&keys)).await.is_err());
    });
    assert_eq!(lines, [""; 0]);
}

#[test]
fn rejections_and_outages_are_one_problem_that_names_both() {
    let fails = "users fails reads and writes because nodes reject them or don't respond: 2";
    let misses = "users has nodes that miss writes: 2";

    for (rules, expected) in [
        ([HEALTHY, HEALTHY], &[][..]),
        ([WRONG_PASSWORD, DOWN], &[fails]),
        ([FULL, READ_ONLY], &[fails, misses]),
    ] {
        Sim::run(0, async |rt| {
            let server = Server::new(&rt, HEALTHY);
            let cache = LayeredCache::builder(&server.shared()).local_ttl(MINUTE).build().unwrap();
            let registry = Registry::new();
            let watched = cache.clone();
            registry.watch("users", move || watched.stats()).unwrap();
            let page = Page::new(&rt, "shop", &registry);

            for rule in rules {
                server.set(rule);
                read(&rt, &cache, Some(36)).await;
            }

            let problems: Vec<_> = page.problems().iter().map(ToString::to_string).collect();
            assert_eq!(problems, expected);
        });
    }
}

#[test]
fn an_unreadable_tag_of_a_value_that_replaces_an_undecodable_one_counts_as_an_outage() {
    for keeps_near in [false, true] {
        let lines = warnings(async |rt: Sim| {
            let server = Server::new(&rt, |_, key| key.contains("tag:").then(|| denied(key)));
            let old = DistributedCache::<String, u32>::builder().namespace("users").codec(Json);
            let old = old.node("ada", server.clone()).build(&rt).unwrap();
            old.insert(&KEY.to_owned(), &1).await.unwrap();

            let shared = users().tags_of(|_, _| ["all"]).node("ada", server);
            let mut cache = LayeredCache::builder(&shared.build(&rt).unwrap()).local_ttl(MINUTE);
            if keeps_near {
                cache = cache.keep_near_while_unreachable(SECOND);
            }
            let cache = cache.build().unwrap();

            read(&rt, &cache, Some(36)).await;
            assert_eq!(read(&rt, &cache, Some(37)).await, Some(if keeps_near { 36 } else { 37 }));
            rt.sleep(SECOND).await;
            assert_eq!(read(&rt, &cache, Some(38)).await, Some(38));
        });
        assert_each_names(&lines, 1, "raise `schema`");
    }
}

#[test]
fn a_returned_error_quotes_no_key_even_if_the_node_does() {
    const BROKEN: Rule = |_, key| Some(NodeError::unavailable(format!("MOVED {key}")));
    const SESSION: &str = "session-4f2a";

    for rule in [DOWN, DENIED, BROKEN] {
        Sim::run(0, async |rt| {
            let cache = Server::new(&rt, rule).shared();
            let key = SESSION.to_owned();
            for error in [
                cache.get(&key).await.map(drop).unwrap_err(),
                cache.remove(&key).await.unwrap_err(),
            ] {
                let mtaio::cache::DistributedError::Quorum(quorum) = &error else {
                    panic!("{error}")
                };
                assert!(quorum.key().unwrap().ends_with(SESSION));

                let shown = format!("{error:?} {}", mtaio::with_causes(&error));
                assert!(shown.contains("`ada`") && !shown.contains(SESSION), "{shown}");
            }
        });
    }
}
