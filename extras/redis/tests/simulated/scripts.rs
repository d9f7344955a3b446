//! A script's text determines what runs, regardless of the hash that comes with it.

use mtaio_redis::{Address, Endpoint, RedisNode, Script, ScriptNode};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_sim::redis::{Redis, Reply};

fn load(redis: &Redis, text: &str) -> &'static str {
    let Reply::Bulk(sha1) = redis.call(&[b"SCRIPT", b"LOAD", text.as_bytes()]) else {
        panic!("expected the script's hash")
    };
    String::from_utf8(sha1).unwrap().leak()
}

#[test]
fn an_outdated_hash_does_not_run_the_old_script() {
    Sim::run(0, |rt| async move {
        let (net, redis) = (Net::new(&rt), Redis::new(&rt));
        redis.listen(&net.host("redis"), 6379).unwrap();
        let host = net.host("a");
        let connect = async move |to: Address| host.connect(&to.to_string()).await;
        let node = RedisNode::builder(Endpoint::new("redis", 6379)).build(&rt, connect).unwrap();
        let script = Script::new("return {2}", load(&redis, "return {1}"));
        assert_eq!(node.run_script(&script, b"key", &[]).await.unwrap(), [2]);
    });
}

/// The lengths cover every case of SHA-1's padding.
#[test]
fn only_the_right_hash_is_kept() {
    Sim::run(0, |rt| async move {
        let redis = Redis::new(&rt);
        for len in 0..200 {
            let text: &'static str =
                (b'a'..=b'z').cycle().take(len).map(char::from).collect::<String>().leak();
            let sha1 = load(&redis, text);
            for right in [sha1, sha1.to_uppercase().leak()] {
                assert_eq!(Script::new(text, right).sha1(), right);
            }
            for wrong in [&sha1[..39], format!("{sha1}0").leak(), load(&redis, "other")] {
                assert_eq!(Script::new(text, wrong).sha1(), "0".repeat(40));
            }
        }
    });
}
