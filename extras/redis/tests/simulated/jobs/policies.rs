//! The eviction policies under which a server accepts jobs.

use mtaio_jobs::JobQueue;
use mtaio_redis::RedisNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_sim::redis::{Redis, Reply};

/// A server whose scripts get this reply to `INFO`.
fn server_with_info(rt: &Sim, info: String) -> Redis {
    let (front, store) = (Redis::new(rt), Redis::new(rt));
    front.intercept(move |command| match command {
        [b"EVALSHA", ..] => Some(Reply::Error("NOSCRIPT No matching script".into())),
        [b"EVAL", script, arguments @ ..] => {
            let script = String::from_utf8_lossy(script);
            let script = script.replace("redis.pcall('INFO', 'memory')", &format!("{info:?}"));
            Some(store.call(&[&[&b"EVAL"[..], script.as_bytes()], arguments].concat()))
        }
        _ => None,
    });
    front
}

#[test]
fn a_push_needs_a_policy_that_is_known_to_spare_jobs() {
    for (policy, max_memory, is_accepted) in [
        ("noeviction", 100, true),
        ("volatile-lru", 100, true),
        ("allkeys-lru", 0, true),
        ("allkeys-lru", 100, false),
        // Upstash and Dragonfly.
        ("optimistic-volatile", 100, false),
        ("eviction", 100, false),
    ] {
        Sim::run(0, async |rt| {
            let net = Net::new(&rt);
            let info = format!("maxmemory:{max_memory}\r\nmaxmemory_policy:{policy}\r\n");
            server_with_info(&rt, info).listen(&net.host("redis"), 6379).unwrap();
            let host = net.host("api");
            let node = RedisNode::builder("redis://redis".parse().unwrap()).connect(&host).unwrap();
            let queue = JobQueue::<u32>::builder("mails").build(&host, RedisJobs::new(&node));

            match queue.unwrap().push(&1).await {
                Ok(_) => assert!(is_accepted, "{policy} should be rejected"),
                Err(error) => {
                    let error = mtaio::with_causes(&error);
                    assert!(!is_accepted && error.contains(&format!("not `{policy}`")), "{error}");
                }
            }
        });
    }
}
