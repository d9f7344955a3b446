//! The simulated Redis replies like a real server. Needs `redis-server` 7.0 or newer.

#![allow(clippy::expect_used, reason = "a test may fail")]

mod real;
mod snapshot;
mod waiting;

use std::collections::BTreeSet;

use futures_util::{AsyncReadExt, AsyncWriteExt};
use mtaio_runtime::Runtime;
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_sim::redis::Redis;
use mtaio_test::redis::Server;

use self::real::ask;

type Command = Vec<String>;

/// Splits a line on spaces outside quotes.
fn words(line: &str) -> Command {
    let mut words = Vec::new();
    for (at, part) in line.split('"').enumerate() {
        if at % 2 == 1 {
            words.push(part.to_owned());
        } else {
            words.extend(part.split_whitespace().map(str::to_owned));
        }
    }
    words
}

/// Encodes commands as a client would.
fn encode(commands: &[Command]) -> String {
    let word = |word: &String| format!("${}\r\n{word}\r\n", word.len());
    let command = |command: &Command| {
        let words: Vec<String> = command.iter().map(word).collect();
        format!("*{}\r\n{}", words.len(), words.concat())
    };
    commands.iter().map(command).collect()
}

/// Takes the lines of one reply.
fn next_reply(lines: &mut std::str::Split<'_, &str>) -> Vec<String> {
    let first = lines.next().unwrap_or_default();
    let mut reply = vec![first.to_owned()];
    let (kind, count) = first.split_at(first.len().min(1));
    let count: i64 = count.parse().unwrap_or(0);
    match kind {
        "$" if count >= 0 => reply.push(lines.next().unwrap_or_default().to_owned()),
        "*" => (0..count).for_each(|_| reply.extend(next_reply(lines))),
        "%" => (0..2 * count).for_each(|_| reply.extend(next_reply(lines))),
        _ => {}
    }
    reply
}

fn replies(all: &str, count: usize) -> Vec<Vec<String>> {
    let mut lines = all.split("\r\n");
    (0..count).map(|_| next_reply(&mut lines)).collect()
}

/// Whether two replies are equal, ignoring key order and the time that passes on a real server.
fn are_alike(command: &Command, ours: &[String], theirs: &[String]) -> bool {
    if ["SCAN", "KEYS"].contains(&&*command[0]) {
        return sorted(ours) == sorted(theirs);
    }
    let number = |line: &String| line.strip_prefix(':')?.parse::<i64>().ok();
    let has_idle_times = command[0] == "XPENDING" && command.len() > 3;
    let are_close = |ours: i64, theirs: i64| match has_idle_times {
        true => ours.abs_diff(theirs) < 10_000,
        false => ours == theirs || ours.abs_diff(theirs) < theirs.unsigned_abs() / 50,
    };
    let mut lines = ours.iter().zip(theirs);
    ours.len() == theirs.len()
        && lines.all(|(ours, theirs)| match (number(ours), number(theirs)) {
            (Some(ours), Some(theirs)) => are_close(ours, theirs),
            _ => ours == theirs,
        })
}

fn sorted(reply: &[String]) -> Vec<&String> {
    let mut lines: Vec<_> = reply.iter().collect();
    lines.sort();
    lines
}

fn small_replies(seed: u64, commands: &[Command]) -> String {
    let bytes = encode(commands);
    Sim::run(seed, |rt| async move {
        let net = Net::new(&rt);
        Redis::new(&rt).listen(&net.host("redis"), 6379).expect("a port should be free");
        let mut client = net.host("client").connect("redis:6379").await.expect("should connect");
        client.write_all(bytes.as_bytes()).await.expect("`write_all` should succeed");
        let mut replies = String::new();
        while !replies.ends_with("the-end\r\n") {
            let mut some = [0; 4096];
            let count = client.read(&mut some).await.expect("`read` should succeed");
            assert!(count > 0, "the server closed the connection");
            replies.push_str(&String::from_utf8_lossy(&some[..count]));
        }
        replies
    })
}

/// Sends the same commands to both servers and returns the replies that differ.
fn differences(server: &Server, seed: u64, commands: &[Command]) -> Vec<String> {
    let ends = ["FLUSHALL", "SCRIPT FLUSH", "ECHO the-end"].map(words);
    let all = [&ends[..2], commands, &ends[2..]].concat();
    let ours = replies(&small_replies(seed, &all), all.len());
    let theirs = replies(&ask(server, &encode(&all)), all.len());
    let pairs = all.iter().zip(ours.iter().zip(&theirs));
    let different = pairs.filter(|(command, (ours, theirs))| !are_alike(command, ours, theirs));
    different
        .map(|(command, (ours, theirs))| {
            format!("{command:?}\n  ours   {ours:?}\n  theirs {theirs:?}")
        })
        .collect()
}

/// The listed commands, minus those that need Lua if it is not enabled.
fn commands() -> Vec<Command> {
    let lines = include_str!("commands.txt").lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let lines = lines.filter(|line| cfg!(feature = "lua") || !line.starts_with("EVAL"));
    lines.map(words).collect()
}

#[test]
#[ignore = "needs redis-server"]
fn it_replies_like_a_real_server() {
    let server = Server::start();
    for begin in ["PING", "HELLO 3"] {
        let all = [vec![words(begin)], commands()].concat();
        let mut different = differences(&server, 0, &all);
        // The `HELLO` reply includes the server version.
        different.retain(|one| !one.starts_with("[\"HELLO\", \"3\"]"));
        assert!(different.is_empty(), "after {begin}: {}", different.join("\n"));
    }
}

/// Runs the same commands in many orders, so that they hit values of every type and state.
#[test]
#[ignore = "needs redis-server"]
fn it_replies_like_a_real_server_in_any_order() {
    let server = Server::start();
    let mut all = commands();
    // On a real server time passes, so setting the same TTL again moves the expiry later.
    all.retain(|command| !command.contains(&"GT".to_owned()) || command[0] == "ZADD");
    let mut firsts = BTreeSet::new();
    for seed in 0..100 {
        let drawn = Sim::run(seed, |rt| {
            let all = all.clone();
            async move {
                let draw = |_| all[rt.entropy() as usize % all.len()].clone();
                (0..300).map(draw).collect::<Vec<_>>()
            }
        });
        // Later differences may be caused by the first.
        firsts.extend(differences(&server, seed, &drawn).into_iter().next());
    }
    assert!(firsts.is_empty(), "{}", Vec::from_iter(firsts).join("\n"));
}
