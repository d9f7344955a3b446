//! `XREADGROUP` with `BLOCK`, and `SCAN` with a cursor.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{AsyncReadExt, AsyncWriteExt};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::net::{Connection, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Explore, Sim};

use crate::{encode, words};

async fn send(client: &mut Connection, command: &str) {
    client
        .write_all(encode(&[words(command)]).as_bytes())
        .await
        .expect("`write_all` should succeed");
}

async fn read(client: &mut Connection) -> String {
    let mut some = [0; 4096];
    let count = client.read(&mut some).await.expect("`read` should succeed");
    String::from_utf8_lossy(&some[..count]).into_owned()
}

fn start(rt: &Sim) -> (Net, Redis) {
    let net = Net::new(rt);
    let redis = Redis::new(rt);
    redis.listen(&net.host("redis"), 6379).expect("a port should be free");
    redis.call(&[b"XGROUP", b"CREATE", b"s", b"g", b"$", b"MKSTREAM"]);
    (net, redis)
}

fn add(redis: &Redis, value: &str) {
    redis.call(&[b"XADD", b"s", b"*", b"value", value.as_bytes()]);
}

#[test]
fn consumers_wait_for_entries_first_in_first_out() {
    Sim::explore(Explore::new(), |rt| async move {
        let (net, redis) = start(&rt);
        let mut clients = Vec::new();
        for name in ["ada", "bob"] {
            let mut client = net.host(name).connect("redis:6379").await.unwrap();
            // The second command has to wait for the reply to the first one.
            send(&mut client, &format!("XREADGROUP GROUP g {name} COUNT 1 BLOCK 0 STREAMS s >"))
                .await;
            send(&mut client, "PING").await;
            rt.sleep(Duration::from_hours(1)).await;
            clients.push(client);
        }
        for (client, value) in clients.iter_mut().zip(["first", "second"]) {
            add(&redis, value);
            let mut seen = String::new();
            while !seen.ends_with("+PONG\r\n") {
                seen += &read(client).await;
            }
            assert!(seen.contains(value), "{seen}");
        }
    });
}

#[test]
fn a_consumer_waits_no_longer_than_it_asked_to() {
    Sim::explore(Explore::new(), |rt| async move {
        let (net, redis) = start(&rt);
        let mut client = net.host("ada").connect("redis:6379").await.unwrap();
        let began = rt.now();
        send(&mut client, "XREADGROUP GROUP g ada BLOCK 1500 STREAMS s >").await;
        assert_eq!(read(&mut client).await, "*-1\r\n");
        assert_eq!(rt.now() - began, Duration::from_millis(1_500));
        // The reader is no longer blocked, so the next reader gets the entry as new.
        add(&redis, "late");
        send(&mut client, "XREADGROUP GROUP g ada BLOCK 1500 STREAMS s >").await;
        assert!(read(&mut client).await.contains("late"));
    });
}

#[test]
fn an_entry_is_not_lost_with_a_client_that_left() {
    Sim::explore(Explore::new(), |rt| async move {
        let (net, redis) = start(&rt);
        let mut client = net.host("ada").connect("redis:6379").await.unwrap();
        send(&mut client, "XREADGROUP GROUP g ada BLOCK 0 STREAMS s >").await;
        rt.sleep(Duration::from_millis(1)).await;
        drop(client);
        rt.sleep(Duration::from_millis(1)).await;
        add(&redis, "kept");
        let pending = redis.call(&[b"XPENDING", b"s", b"g"]);
        assert_matches!(&pending, Reply::Array(all) if all[0] == Reply::Integer(0));
    });
}

#[test]
fn a_scan_returns_each_key_that_stays() {
    Sim::run(0, |rt| async move {
        let redis = Redis::new(&rt);
        let name = |number: usize| format!("key:{number}");
        (0..1_000).for_each(|number| drop(redis.call(&[b"SET", name(number).as_bytes(), b"1"])));
        let mut cursor = b"0".to_vec();
        let mut seen = BTreeSet::new();
        let mut calls = 0;
        loop {
            let Reply::Array(reply) = redis.call(&[b"SCAN", &cursor, b"COUNT", b"7"]) else {
                panic!("expected an array")
            };
            let [Reply::Bulk(next), Reply::Array(keys)] = &reply[..] else { panic!("{reply:?}") };
            assert!(keys.len() <= 7);
            seen.extend(keys.iter().map(|key| format!("{key:?}")));
            cursor.clone_from(next);
            // Adding and deleting keys doesn't affect the scan.
            redis.call(&[b"DEL", name(calls * 2).as_bytes()]);
            redis.call(&[b"SET", format!("new:{calls}").as_bytes(), b"1"]);
            calls += 1;
            if cursor == b"0" {
                break;
            }
        }
        assert!(calls > 100, "{calls}");
        for number in (1..1_000).step_by(2) {
            let key = format!("{:?}", Reply::Bulk(name(number).into()));
            assert!(seen.contains(&key), "{key}");
        }
    });
}
