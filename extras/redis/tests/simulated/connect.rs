//! `RedisBuilder::connect` on simulated hosts.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::CacheNode;
use mtaio_redis::{Address, Endpoint, RedisBuilder, RedisNode};
use mtaio_sim::net::Net;
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Explore, Sim};

fn url(text: &str) -> Endpoint {
    text.parse().unwrap()
}

#[test]
fn a_node_connects_when_the_server_starts_and_after_it_restarts() {
    Sim::explore(Explore::new().seeds(0..20), |rt| async move {
        let (net, redis) = (Net::new(&rt), Redis::new(&rt));
        let node = RedisNode::builder(url("redis://cache:7000")).connect(&net.host("api")).unwrap();
        node.ping().await.unwrap_err();
        for value in [b"36", b"37"] {
            redis.listen(&net.host("cache").restart(), 7000).unwrap();
            rt.sleep(Duration::from_secs(1)).await;
            node.insert(b"ada", value, None).await.unwrap();
            assert_eq!(redis.call(&[b"GET", b"ada"]), Reply::Bulk(value.into()));
        }
    });
}

#[test]
fn sentinels_are_asked_in_turn_for_the_primary() {
    Sim::run(0, |rt| async move {
        let (net, primary, sentinel) = (Net::new(&rt), Redis::new(&rt), Redis::new(&rt));
        primary.listen(&net.host("primary"), 7000).unwrap();
        sentinel.listen(&net.host("sentinel"), 26379).unwrap();
        sentinel.intercept(|command| {
            let address = ["primary", "7000"].map(|part| Reply::Bulk(part.into()));
            (command.last() == Some(&&b"main"[..])).then(|| Reply::Array(address.into()))
        });
        let node = RedisNode::builder(url("redis://main"))
            .sentinels([url("redis://sentinel:1"), url("redis://sentinel:26379")])
            .connect(&net.host("api"));
        node.unwrap().insert(b"ada", b"36", None).await.unwrap();
        assert_eq!(primary.call(&[b"GET", b"ada"]), Reply::Bulk(b"36".into()));
    });
}

#[test]
fn settings_that_would_have_no_effect_are_rejected() {
    Sim::run(0, |rt| async move {
        let host = Net::new(&rt).host("api");
        let builder = || RedisNode::builder(url("redis://main"));
        let connect =
            |builder: RedisBuilder| builder.connect(&host).map(drop).unwrap_err().to_string();
        let build = |builder: RedisBuilder| {
            let connector = async |_: Address| Ok(futures_util::io::Cursor::new(Vec::new()));
            builder.build(&host, connector).map(drop).unwrap_err().to_string()
        };

        let unix = "invalid `endpoint`: \"/redis.sock\", expected a TCP address: for a Unix socket, pass a \
                    connector to `build`";
        assert_eq!(connect(RedisNode::builder(url("unix:///redis.sock"))), unix);
        assert_eq!(connect(builder().sentinels([url("unix:///redis.sock")])), unix);
        assert_eq!(
            connect(builder().sentinels([])),
            "invalid `sentinels`: [], expected 1 or more endpoints"
        );
        assert_eq!(
            build(builder().sentinels([url("redis://sentinel")])),
            "invalid `sentinels`: set for `build`, expected `connect`, or a `Sentinel` connector for `build`"
        );

        #[cfg(feature = "rustls")]
        {
            #[allow(deprecated, reason = "the tests link only one crypto provider")]
            let config = rustls::ClientConfig::builder()
                .with_root_certificates(rustls::RootCertStore::empty())
                .with_no_client_auth();
            assert_eq!(
                connect(builder().tls_config(config.clone())),
                "invalid `endpoint`: redis://, expected rediss://, because `tls_config` is set"
            );
            assert_eq!(
                build(builder().tls_config(config)),
                "invalid `tls_config`: set for `build`, expected `connect`, or a `Tls` connector for `build`"
            );
        }
    });
}
