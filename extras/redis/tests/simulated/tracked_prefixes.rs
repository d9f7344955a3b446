//! A near cache needs invalidations for its own keys.

use std::time::Duration;

use mtaio::ConfigError;
use mtaio::cache::{DistributedCache, LayeredCache};
use mtaio_redis::RedisNode;
use mtaio_sim::Sim;
use mtaio_sim::net::Net;

/// Builds a cache with the namespace `users`, and a node for each list of tracked prefixes.
fn build(nodes: &[&[&str]], key_prefix: &str, has_local_ttl: bool) -> Result<(), ConfigError> {
    Sim::run(0, async |rt| {
        let host = Net::new(&rt).host("api");
        let mut shared = DistributedCache::<u32, u32>::builder().namespace("users");
        let mut sources = Vec::new();
        for (number, prefixes) in nodes.iter().enumerate() {
            let node = RedisNode::builder("redis://redis".parse().unwrap()).key_prefix(key_prefix);
            let node = prefixes.iter().fold(node, |node, prefix| node.track(*prefix));
            let node = node.connect(&host).unwrap();
            sources.push(node.invalidations(10).unwrap());
            shared = shared.node(number.to_string(), node);
        }

        let mut near = LayeredCache::builder(&shared.build(&host).unwrap());
        if has_local_ttl {
            near = near.local_ttl(Duration::from_secs(1));
        }
        sources.into_iter().fold(near, |near, source| near.invalidations(source)).build().map(drop)
    })
}

#[test]
fn every_source_must_cover_the_namespace() {
    // Whether it builds without `local_ttl`, and with it.
    let cases: [(&[&[&str]], [bool; 2]); 12] = [
        (&[&[""]], [true, true]),
        (&[&["user"]], [true, true]),
        (&[&["users:"]], [true, true]),
        (&[&["users:v1"]], [true, true]),
        (&[&["orders:", "users:"]], [true, true]),
        // It misses the marker of a `clear`.
        (&[&["users:v1:"]], [false, true]),
        (&[&["users:v1:7"]], [false, true]),
        (&[&["user:"]], [false, false]),
        (&[&["users:v2:"]], [false, false]),
        (&[&["users:v10"]], [false, false]),
        (&[&["app:users:"]], [false, false]),
        (&[&["users:"], &["user:"]], [false, false]),
    ];
    for (nodes, expected) in cases {
        for key_prefix in ["", "app:"] {
            let builds = [false, true].map(|has_ttl| build(nodes, key_prefix, has_ttl).is_ok());
            assert_eq!(builds, expected, "{nodes:?} under {key_prefix:?}");
        }
    }
}

#[test]
fn the_error_names_the_prefix_to_track() {
    let error = build(&[&["user:", "orders:"]], "", false).unwrap_err();
    assert_eq!(
        error.to_string(),
        "invalid `track`: \"user:\", \"orders:\" with the namespace \"users\", expected the \
         cache's namespace and a colon, or a narrower prefix together with `local_ttl`"
    );
}
