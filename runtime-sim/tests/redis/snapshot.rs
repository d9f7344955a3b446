//! Starting a server from a snapshot of another one.

use std::time::Duration;

use futures_util::{AsyncReadExt, AsyncWriteExt};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_sim::redis::{Redis, Reply};

use crate::{encode, words};

fn call(redis: &Redis, command: &str) -> Reply {
    let words = words(command);
    redis.call(&words.iter().map(String::as_bytes).collect::<Vec<_>>())
}

#[test]
fn a_snapshot_has_all_data_and_no_later_changes() {
    const READS: [&str; 6] = [
        "GET text",
        "HGETALL hash",
        "LRANGE list 0 -1",
        "ZRANGE sorted 0 -1 WITHSCORES",
        "XRANGE stream - +",
        "XPENDING stream group",
    ];
    Sim::run(0, |rt| async move {
        let primary = Redis::new(&rt);
        for command in [
            "SET text ada PX 1000",
            "HSET hash b 1 a 2",
            "RPUSH list ada bob",
            "ZADD sorted 2 ada 1 bob",
            "XADD stream 1-0 name ada",
            "XGROUP CREATE stream group 0",
            "XREADGROUP GROUP group ada STREAMS stream >",
        ] {
            let reply = call(&primary, command);
            assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
        }
        let before = READS.map(|read| call(&primary, read));
        let replica = primary.snapshot();
        call(&primary, "FLUSHALL");
        call(&replica, "SET other 1");
        assert_eq!(READS.map(|read| call(&replica, read)), before);
        assert_eq!(call(&primary, "DBSIZE"), Reply::Integer(0));
        rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(
            call(&replica, "GET text"),
            Reply::Null,
            "the key should expire on the replica too"
        );
    });
}

#[test]
fn after_a_failover_clients_connect_and_send_scripts_again() {
    Sim::run(0, |rt| async move {
        let (net, primary) = (Net::new(&rt), Redis::new(&rt));
        let (text, sha1) = ("return 1", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
        primary.script(text, sha1, |_| Reply::Integer(1));
        primary.listen(&net.host("redis"), 6379).unwrap();
        let ask = async |client: &mut _, command: [&str; 3]| {
            let command = encode(&[command.map(str::to_owned).to_vec()]);
            AsyncWriteExt::write_all(client, command.as_bytes()).await?;
            let mut some = [0; 100];
            let count = AsyncReadExt::read(client, &mut some).await?;
            std::io::Result::Ok(String::from_utf8_lossy(&some[..count]).into_owned())
        };
        let client = net.host("client");
        let mut connection = client.connect("redis:6379").await.unwrap();
        assert_eq!(ask(&mut connection, ["EVALSHA", sha1, "0"]).await.unwrap(), ":1\r\n");

        let replica = primary.snapshot();
        replica.listen(&net.host("redis").restart(), 6379).unwrap();
        let reply = ask(&mut connection, ["EVALSHA", sha1, "0"]).await;
        assert!(reply.is_err(), "the connection should be closed: {reply:?}");

        let mut connection = client.connect("redis:6379").await.unwrap();
        for (command, begin) in [
            (["EVALSHA", sha1, "0"], "-NOSCRIPT"),
            (["EVAL", text, "0"], ":1"),
            (["EVALSHA", sha1, "0"], ":1"),
        ] {
            let reply = ask(&mut connection, command).await.unwrap();
            assert!(reply.starts_with(begin), "{command:?}: {reply}");
        }
    });
}
