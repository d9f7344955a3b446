//! The builders reject invalid settings.

use std::time::Duration;

use mtaio::ConfigError;
use mtaio::cache::{
    DistributedCache, DistributedCacheBuilder, FaultNode, Invalidations, LayeredCache, MemoryNode,
    NodeFaults, Rendezvous,
};
use mtaio_sim::Sim;

fn refused<T>(built: Result<T, ConfigError>, message: &str) {
    match built {
        Ok(_) => panic!("expected the error: {message}"),
        Err(error) => assert_eq!(error.to_string(), message),
    }
}

#[test]
fn distributed() {
    Sim::run(0, |rt| async move {
        let with = |nodes: &[&str]| {
            let node = || MemoryNode::new(&rt, 1_000).unwrap();
            let builder = DistributedCache::<u32, u64>::builder().namespace("mtaio");
            nodes.iter().fold(builder, |builder, name| builder.node(*name, node()))
        };
        let three = || with(&["ada", "bob", "eve"]);
        let check = |builder: DistributedCacheBuilder<u32, u64>, message: &str| {
            refused(builder.build(&rt), message);
        };
        check(with(&[]), "invalid `node`: 0, expected 1 to 256 of them");
        check(
            with(&["ada", "ada"]),
            "invalid `node`: \"ada\", expected a name that no other node has",
        );
        let allowed = "expected 1 to 8, and at most the number of nodes";
        check(three().replication(0), &format!("invalid `replication`: 0, {allowed}"));
        check(three().replication(4), &format!("invalid `replication`: 4, {allowed}"));
        let allowed = "expected 1 to 64 of ASCII letters, digits, `-`, `_` and `.`";
        for name in ["a:b", "a*", "ä", &"x".repeat(65)] {
            check(three().namespace(name), &format!("invalid `namespace`: {name:?}, {allowed}"));
        }
        let allowed = "expected more than zero and at most 100 years";
        let zero = Duration::ZERO;
        check(three().default_ttl(zero), &format!("invalid `default_ttl`: 0ns, {allowed}"));
        check(three().node_timeout(zero), &format!("invalid `node_timeout`: 0ns, {allowed}"));
        check(three().keep_removals(zero), &format!("invalid `keep_removals`: 0ns, {allowed}"));
        check(three().max_value_size(0), "invalid `max_value_size`: 0, expected 1 or more");
        check(three().node_calls(0), "invalid `node_calls`: 0, expected 1 or more");
        refused(
            Rendezvous::new((0..257).map(|number| number.to_string()), 1),
            "invalid `node`: 257, expected 1 to 256 of them",
        );
    });
}

#[test]
fn layered() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1_000).unwrap();
        let remote = DistributedCache::builder().namespace("mtaio").node("ada", node).build(&rt);
        let remote: DistributedCache<u32, u64> = remote.unwrap();
        let builder = || LayeredCache::builder(&remote).local_ttl(Duration::from_mins(1));
        let allowed = "expected more than zero and at most 100 years";
        refused(
            builder().local_capacity(0).build(),
            "invalid `local_capacity`: 0, expected 1 or more",
        );
        let built = builder().local_ttl(Duration::ZERO).build();
        refused(built, &format!("invalid `local_ttl`: 0ns, {allowed}"));
        let built = builder().absent_ttl(Duration::ZERO).build();
        refused(built, &format!("invalid `absent_ttl`: 0ns, {allowed}"));
        let built = builder().keep_near_while_unreachable(Duration::ZERO).build();
        refused(built, &format!("invalid `keep_near_while_unreachable`: 0ns, {allowed}"));
        let built = builder().stale_on_error(Duration::MAX).build();
        refused(built, &format!("invalid `stale_on_error`: {:?}, {allowed}", Duration::MAX));
    });
}

#[test]
fn nodes() {
    Sim::run(0, |rt| async move {
        refused(Invalidations::channel(0), "invalid `capacity`: 0, expected 1 or more");
        refused(MemoryNode::new(&rt, 0), "invalid `capacity`: 0, expected 1 to 2^48");
        let with = |faults| {
            let node = MemoryNode::new(&rt, 1_000).unwrap();
            FaultNode::new(&rt, node, faults)
        };
        refused(with(NodeFaults::new().errors(1.5)), "invalid `errors`: 1.5, expected 0 to 1");
        let faults = NodeFaults::new().lost_replies(f64::NAN);
        refused(with(faults), "invalid `lost_replies`: NaN, expected 0 to 1");
        let faults = NodeFaults::new().errors(0.5).lost_requests(0.6);
        refused(
            with(faults),
            "invalid `errors`: 0.5, expected with the other parts no more than 1",
        );
        let [one, two] = [1, 2].map(Duration::from_secs);
        refused(
            with(NodeFaults::new().latency(two, one)),
            "invalid `latency`: 2s to 1s, expected from the least to the most, and at most 100 years",
        );
    });
}

#[test]
fn a_cache_requires_a_namespace() {
    Sim::run(0, async |rt| {
        let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
        let unnamed = DistributedCache::<u32, u64>::builder().node("ada", node).build(&rt);
        let error = unnamed.expect_err("a namespace should be required");
        assert_eq!(error.field(), "namespace");
        assert!(error.to_string().contains(r#"`namespace("mtaio")` opens"#), "{error}");
    });
}

#[test]
fn a_near_cache_requires_invalidations_or_a_ttl() {
    Sim::run(0, async |rt| {
        let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
        let changes = node.invalidations(10).expect("valid settings");
        let shared = DistributedCache::<u32, u64>::builder().namespace("users").node("ada", node);
        let shared = shared.build(&rt).expect("valid settings");
        let unbounded = || LayeredCache::builder(&shared);

        let error = unbounded().build().expect_err("one of the two should be required");
        assert_eq!(error.field(), "local_ttl");
        assert!(error.to_string().contains("`invalidations`"), "{error}");
        assert!(unbounded().invalidations(changes).build().is_ok());
        assert!(unbounded().local_ttl(Duration::from_secs(1)).build().is_ok());
    });
}
