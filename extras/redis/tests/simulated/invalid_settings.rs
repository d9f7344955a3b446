//! Settings and URLs. Invalid ones are rejected with the name, the value and the expected range.

use std::path::Path;
use std::time::Duration;

use futures_util::io::Cursor;
use mtaio::ConfigError;
use mtaio::limit::Rate;
use mtaio::time::Backoff;
use mtaio_redis::limit::{Fallback, SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_redis::{Address, Endpoint, RedisBuilder, RedisNode};
use mtaio_sim::Sim;

/// A node that never connects.
fn build(rt: &Sim, builder: RedisBuilder) -> Result<RedisNode, ConfigError> {
    let nobody = async |_: Address| Ok(Cursor::new(Vec::new()));
    builder.clone().build(rt, nobody).map(drop).and(builder.build(rt, nobody))
}

fn builder() -> RedisBuilder {
    RedisNode::builder("redis://localhost".parse().unwrap())
}

#[test]
fn errors_name_the_field_the_value_and_the_range() {
    Sim::run(0, |rt| async move {
        let refused = |builder: RedisBuilder, field: &str, value: &str, allowed: &str| {
            let error = build(&rt, builder).map(drop).unwrap_err();
            println!("{error}");
            assert_eq!(
                error.to_string(),
                format!("invalid `{field}`: {value}, expected {allowed}")
            );
        };
        let day = Duration::from_hours(24);
        for time in [Duration::ZERO, day + Duration::from_nanos(1), Duration::MAX] {
            let (value, allowed) = (format!("{time:?}"), "more than zero and at most a day");
            refused(builder().timeout(time), "timeout", &value, allowed);
            refused(builder().connect_timeout(time), "connect_timeout", &value, allowed);
            refused(builder().keepalive(time), "keepalive", &value, allowed);
            refused(builder().near_ttl(time), "near_ttl", &value, allowed);
        }
        for size in [0, (512 << 20) + 1, usize::MAX] {
            let allowed = "1 to 536870912 bytes";
            refused(builder().max_size(size), "max_size", &size.to_string(), allowed);
        }
        let allowed = "at most 128 bytes without `{` or `}`";
        refused(builder().key_prefix("{app}"), "key_prefix", "\"{app}\"", allowed);
        refused(builder().max_in_flight(0), "max_in_flight", "0", "1 or more");
        let backoff = Backoff::exponential(Duration::from_secs(1)).with_factor(0);
        refused(builder().backoff(backoff), "factor", "0", "1 or more");
        for (one, other, longer) in [("user:", "us", "\"user:\""), ("", "\x7f", "\"\\x7f\"")] {
            let tracked = builder().track(one).track(other);
            refused(tracked, "track", longer, "prefixes of which none begins with another");
        }
    });
}

#[test]
fn invalidations_need_a_tracked_prefix() {
    Sim::run(0, |rt| async move {
        let refused = build(&rt, builder()).unwrap().invalidations(1).map(drop).unwrap_err();
        let told = "invalid `track`: nothing, expected a prefix of keys, or an empty one";
        assert_eq!(refused.to_string(), told);
        let tracking = build(&rt, builder().track("")).unwrap();
        let refused = tracking.invalidations(0).map(drop).unwrap_err();
        assert_eq!(refused.to_string(), "invalid `capacity`: 0, expected 1 or more");
    });
}

#[test]
fn settings_of_shared_limits() {
    Sim::run(0, |rt| async move {
        let node = build(&rt, builder()).unwrap();
        let rate = |name: &str, burst| {
            SharedRateLimiter::builder(&node, name, Rate::per_second(1).unwrap(), burst)
        };
        let calls = |name: &str, limit| SharedConcurrencyLimiter::builder(&node, name, limit);
        let long = "x".repeat(129);
        for (refused, text) in [
            (rate("", 1).build(&rt).err(), "invalid `name`: \"\", expected 1 to 128 bytes"),
            (rate("a|b", 1).build(&rt).err(), "`name`: \"a|b\", expected 1 to 128 bytes"),
            (rate(&long, 1).build(&rt).err(), "expected 1 to 128 bytes without `|`"),
            (rate("a", 0).build(&rt).err(), "invalid `burst`: 0, expected 1 or more"),
            (rate("a", 5).batch(0).build(&rt).err(), "invalid `batch`: 0, expected 1 to the burst"),
            (rate("a", 5).batch(6).build(&rt).err(), "invalid `batch`: 6, expected 1 to the burst"),
            (
                rate("a", 5).timeout(Duration::ZERO).build(&rt).err(),
                "invalid `timeout`: 0ns, expected 10 ms to a day",
            ),
            (
                rate("a", 5).build(&rt).unwrap().max_wait(Duration::ZERO).err(),
                "invalid `max_wait`: 0ns, expected 10 ms to a day",
            ),
            (
                calls("a", 1).build(&rt).unwrap().max_wait(Duration::ZERO).err(),
                "invalid `max_wait`: 0ns, expected 10 ms to a day",
            ),
            (calls("a|b", 1).build(&rt).err(), "`name`: \"a|b\", expected 1 to 128 bytes"),
            (calls("a", 0).build(&rt).err(), "invalid `limit`: 0, expected 1 or more"),
            (
                calls("a", 1).ttl(Duration::from_millis(999)).build(&rt).err(),
                "invalid `timeout`: 500ms with a `ttl` of 999ms, expected at most half of `ttl`",
            ),
            (calls("a", 1).ttl(Duration::MAX).build(&rt).err(), "expected 10 ms to a day"),
            (
                calls("a", 2).fallback(Fallback::Local(3)).build(&rt).err(),
                "invalid `fallback`: 3, expected 1 to the limit",
            ),
        ] {
            let refused = refused.unwrap().to_string();
            assert!(refused.contains(text), "{refused}");
        }
    });
}

fn parsed(url: &str) -> Endpoint {
    url.parse().unwrap()
}

fn refused_url(url: &str) -> String {
    url.parse::<Endpoint>().unwrap_err().to_string()
}

#[test]
fn missing_parts_have_defaults() {
    let local = Endpoint::new("localhost", 6379);
    for url in ["redis://localhost", "valkey://localhost/", "redis://", "redis:///0", "redis://@"] {
        assert_eq!(parsed(url), local, "{url}");
    }
    assert_eq!(parsed("redis://:1"), Endpoint::new("localhost", 1));
    assert_eq!(parsed("redis://:pw@h/0"), Endpoint::new("h", 6379).with_login("default", "pw"));
    assert_eq!(parsed("redis://u:@h:1"), Endpoint::new("h", 1).with_login("u", ""));
    assert_eq!(parsed("redis://u@h:1"), Endpoint::new("h", 1).with_login("u", ""));
}

#[test]
fn whitespace_around_a_url_is_ignored() {
    let endpoint = Endpoint::new("h", 6380).with_login("default", "pw");
    for url in ["redis://:pw@h:6380\n", "redis://:pw@h:6380/0\r\n", " redis://:pw@h:6380 "] {
        assert_eq!(parsed(url), endpoint, "{url:?}");
    }
}

#[test]
fn all_parts_are_parsed() {
    let all = Endpoint::new("::1", 65_535).with_login("a@b", "c:d/€%").with_database(15);
    assert_eq!(parsed("redis://a%40b:c%3Ad%2F%e2%82%AC%25@[::1]:65535/15"), all);
    assert_eq!(all.address().to_string(), "[::1]:65535");
    assert_eq!(
        parsed("redis://u:p@ss:word@h"),
        Endpoint::new("h", 6379).with_login("u", "p@ss:word")
    );
    assert_eq!(parsed("rediss://h:1/2"), Endpoint::new("h", 1).with_database(2).with_tls());
    assert!(parsed("valkeys://h").address().is_tls() && !all.address().is_tls());
}

#[test]
fn sockets_have_a_path() {
    let socket = Endpoint::unix("/run/redis 1.sock");
    for scheme in ["unix", "redis+unix", "valkey+unix"] {
        assert_eq!(parsed(&format!("{scheme}:///run/redis%201.sock")), socket);
    }
    assert_eq!(socket.address().path(), Some(Path::new("/run/redis 1.sock")));
    assert_eq!(socket.address().to_string(), "/run/redis 1.sock");
    let all = Endpoint::unix("/r.sock").with_login("u", "p").with_database(3);
    assert_eq!(parsed("unix://u:p@/r.sock?db=3"), all);
    assert_eq!(parsed("redis+unix:///r.sock?db=3&user=u&pass=p"), all);
}

#[test]
fn parameters_replace_parts() {
    assert_eq!(parsed("redis://h/1?db=2&protocol=3"), Endpoint::new("h", 6379).with_database(2));
    for url in ["redis://h?protocol=2", "redis://h/?protocol=resp2"] {
        assert_eq!(parsed(url), Endpoint::new("h", 6379).with_resp2(), "{url}");
    }
    let app = Endpoint::new("h", 6379).with_login("default", "a/b");
    assert_eq!(parsed("redis://h?password=a%2Fb"), app);
}

#[test]
fn errors_name_the_field_and_the_value() {
    for (url, told) in [
        ("localhost:6379", "invalid `url`: \"localhost:6379\", expected redis://"),
        ("", "invalid `url`: \"\", expected redis://"),
        ("http://h", "invalid `scheme`: \"http\", expected redis, rediss,"),
        ("redis://a b", "invalid `host`: \"a b\", expected a name"),
        ("redis://::1:6379", "invalid `host`: \"::1:6379\", "),
        ("redis://[::1", "invalid `host`: \"[::1\", "),
        ("redis://[::1]6379", "invalid `host`: \"[::1]6379\", "),
        ("redis://[]", "invalid `host`: \"[]\", "),
        ("redis://h:", "invalid `port`: \"\", expected 1 to 65535"),
        ("redis://h:0", "invalid `port`: \"0\", "),
        ("redis://h:65536", "invalid `port`: \"65536\", "),
        ("redis://h:+1", "invalid `port`: \"+1\", "),
        ("redis://h/x", "invalid `database`: \"x\", expected a number"),
        ("redis://h/-1", "invalid `database`: \"-1\", "),
        ("redis://h/1/2", "invalid `database`: \"1/2\", "),
        ("redis://h?db=x", "invalid `database`: \"x\", "),
        ("redis://h/4294967296", "invalid `database`: \"4294967296\", "),
        ("redis://h?timeout=1", "invalid `query`: \"timeout\", expected db, protocol"),
        ("redis://h?protocol=4", "invalid `protocol`: \"4\", expected 2 or 3"),
        ("rediss://h#insecure", "invalid `fragment`: \"insecure\", expected none"),
        ("redis://%zz:p@h", "invalid `user`: \"%zz\", expected UTF-8"),
        ("unix://run/redis.sock", "invalid `path`: \"run/redis.sock\", expected an absolute"),
        ("unix://", "invalid `path`: \"\", "),
    ] {
        let seen = refused_url(url);
        assert!(seen.starts_with(told), "{url}: {seen}");
    }
}

#[test]
fn no_message_shows_a_password() {
    for url in [
        "user:secret@host:6379",
        "http://user:secret@h",
        "redis://user:secret@h:x",
        "redis://user:secret@h/x",
        "redis://user:sec/secret@h",
        "redis://user:%zzsecret@h",
        "redis://user:%ffsecret@h",
        "redis://user:secret?@h",
        "redis://h?password=%zzsecret",
        "unix:///r.sock?password=secret@",
        "cache.example:6380,password=secret,ssl=True",
        "redis://cache.example:6380,password=secret,ssl=True",
        "redis://cache.example,password=secret",
        "redis://cache.example,password=a@secret",
        "redis://cache.example;auth=secret",
        "host=cache.example pwd=secret",
        "secret",
        "user:secret",
        "user:secret@redis://h",
        "redis://user:secret",
        "redis://user:x#secret",
        "redis://user:a:secret",
        "redis://%zzsecret@h",
        "redis://h?password=a&secret",
        "redis://h?password=a#secret",
        "redis://h/0&token=secret",
    ] {
        let seen = refused_url(url);
        assert!(!seen.contains("secret"), "{url}: {seen}");
    }
    for url in ["redis://user:secret@h", "redis://secret@h", "redis://h?password=secret"] {
        let endpoint = parsed(url);
        assert!(!format!("{endpoint:?}").contains("secret"), "{url}");
    }
}
