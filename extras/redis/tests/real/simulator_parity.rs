//! The simulated Redis replies like a real server to the same random commands.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use mtaio_runtime::Runtime;
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_sim::redis::Redis;
use mtaio_test::redis::Server;

type Command = Vec<String>;

fn words(command: &str) -> Command {
    command.split(' ').map(str::to_owned).collect()
}

/// Random commands over few keys and values, so that they collide.
fn commands(rt: &Sim, count: usize) -> Vec<Command> {
    let pick = |all: &[&str]| all[rt.entropy() as usize % all.len()].to_owned();
    let key = || pick(&["a", "b", "c"]);
    let value = || pick(&["1", "7", "-3", "x", "01", "9223372036854775807"]);
    let command = |_| match rt.entropy() % 18 {
        0..3 => format!("GET {}", key()),
        3..6 => {
            let ends = pick(&["", " EX 1000", " PX 2000000", " KEEPTTL", " EX 0", " PX x", " EX"]);
            let only = pick(&["", "", " NX", " XX", " XX GET", " GET", " WHAT"]);
            format!("SET {} {}{only}{ends}", key(), value())
        }
        6 => format!("MGET {} {} {}", key(), key(), key()),
        7 => format!("DEL {}", key()),
        8 => format!("UNLINK {} {}", key(), key()),
        9 => format!("EXISTS {} {}", key(), key()),
        10 => format!("{} {}", pick(&["INCR", "DECR"]), key()),
        11 => format!("{} {} {}", pick(&["INCRBY", "DECRBY"]), key(), value()),
        12 => format!("APPEND {} {}", key(), value()),
        13 => format!("{} {}", pick(&["STRLEN", "PERSIST", "TTL"]), key()),
        14 => format!(
            "{} {} {}",
            pick(&["EXPIRE", "PEXPIRE"]),
            key(),
            pick(&["5000000", "0", "-1", "x"])
        ),
        15 => pick(&["DBSIZE", "PING", "PING hello", "ECHO hello", "SELECT 0", "SELECT 99"]),
        16 => format!("SCAN 0 MATCH {} COUNT 100", pick(&["a", "x?", "\\a", "b*"])),
        _ => pick(&["FLUSHDB ASYNC", "FLUSHALL", "NOTHING a b"]),
    };
    (0..count).map(|number| words(&command(number))).collect()
}

/// Encodes the commands as a client would.
fn encode(commands: &[Command]) -> String {
    let word = |word: &String| format!("${}\r\n{word}\r\n", word.len());
    let command = |command: &Command| {
        let words: Vec<String> = command.iter().map(word).collect();
        format!("*{}\r\n{}", words.len(), words.concat())
    };
    commands.iter().map(command).collect()
}

/// Sends all commands to the simulated Redis, and returns its replies.
async fn ask_small(rt: &Sim, commands: &[Command]) -> String {
    let net = Net::new(rt);
    Redis::new(rt).listen(&net.host("redis"), 6379).expect("a port should be free");
    let mut client = net.host("client").connect("redis:6379").await.expect("should connect");
    client.write_all(encode(commands).as_bytes()).await.expect("`write_all` should succeed");
    client.close().await.expect("`close` should succeed");
    let mut replies = String::new();
    client.read_to_string(&mut replies).await.expect("`read_to_string` should succeed");
    replies
}

/// Reads until the reply to the last command.
fn ask(port: u16, commands: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("should connect");
    stream.set_read_timeout(Some(Duration::from_secs(10))).expect("valid duration");
    stream.write_all(commands.as_bytes()).expect("`write_all` should succeed");
    let mut replies = Vec::new();
    while !replies.ends_with(END.as_bytes()) {
        let mut some = [0; 4096];
        let count = stream.read(&mut some).expect("`read` should succeed");
        replies.extend_from_slice(&some[..count]);
    }
    String::from_utf8_lossy(&replies).into_owned()
}

const END: &str = "the-end\r\n";

#[test]
#[ignore = "needs redis-server"]
fn it_replies_like_a_real_server() {
    let server = Server::start();
    for seed in 0..200 {
        let (commands, ours) = Sim::run(seed, |rt| async move {
            let all = [vec![words("FLUSHALL")], commands(&rt, 50), vec![words("ECHO the-end")]];
            let all = all.concat();
            let replies = ask_small(&rt, &all).await;
            (all, replies)
        });
        assert_eq!(ours, ask(server.port(), &encode(&commands)), "{commands:#?}");
    }
}

/// Sends each command from one of two clients. Returns everything that both receive before the next
/// command.
async fn exchange<S: AsyncRead + AsyncWrite + Unpin>(
    mut clients: [S; 2],
    steps: &[(usize, Command)],
) -> Vec<[String; 2]> {
    async fn read(client: &mut (impl AsyncRead + Unpin), seen: &mut String) {
        let mut some = [0; 4096];
        let count = client.read(&mut some).await.expect("`read` should succeed");
        assert!(count > 0, "the server closed the connection after {seen}");
        seen.push_str(&String::from_utf8_lossy(&some[..count]));
    }

    let mut all = Vec::new();
    for (by, command) in steps {
        let mut seen = [String::new(), String::new()];
        let command = encode(std::slice::from_ref(command));
        clients[*by].write_all(command.as_bytes()).await.expect("`write_all` should succeed");
        // Invalidations are sent before the reply.
        read(&mut clients[*by], &mut seen[*by]).await;
        for (client, seen) in clients.iter_mut().zip(&mut seen) {
            let end = encode(&[words("ECHO the-end")]);
            client.write_all(end.as_bytes()).await.expect("`write_all` should succeed");
            while !seen.ends_with(END) {
                read(client, seen).await;
            }
        }
        all.push(seen);
    }
    all
}

#[test]
#[ignore = "needs redis-server"]
fn it_reports_changes_like_a_real_server() {
    const TRACKING: [&str; 5] = [
        "PING",
        "CLIENT TRACKING ON BCAST",
        "CLIENT TRACKING ON BCAST NOLOOP",
        "CLIENT TRACKING ON BCAST PREFIX b PREFIX a NOLOOP",
        "CLIENT TRACKING ON BCAST PREFIX c",
    ];
    let server = Server::start();
    for seed in 0..100 {
        let (steps, ours) = Sim::run(seed, |rt| async move {
            let pick = |count: usize| rt.entropy() as usize % count;
            let mut steps = vec![(0, words("FLUSHALL"))];
            steps.extend([0, 1].map(|by| (by, words("HELLO 3"))));
            steps.extend([0, 1].map(|by| (by, words(TRACKING[pick(TRACKING.len())]))));
            for command in commands(&rt, 30) {
                steps.push((pick(2), command));
                if pick(5) == 0 {
                    let mut change = words("EVAL script 1 a 1 SET 7");
                    change[1] = include_str!("../../src/protocol/change_if.lua").to_owned();
                    steps.push((pick(2), change));
                }
            }
            let net = Net::new(&rt);
            Redis::new(&rt).listen(&net.host("redis"), 6379).unwrap();
            let connect = || net.host("client").connect("redis:6379");
            let clients = [connect().await.unwrap(), connect().await.unwrap()];
            let seen = exchange(clients, &steps).await;
            (steps, seen)
        });
        let theirs = smol::block_on(async {
            let connect = || smol::net::TcpStream::connect(("127.0.0.1", server.port()));
            let clients = [connect().await.unwrap(), connect().await.unwrap()];
            exchange(clients, &steps).await
        });
        // `HELLO` replies name the server.
        for (step, (ours, theirs)) in steps.iter().zip(ours.iter().zip(&theirs)).skip(3) {
            assert_eq!(ours, theirs, "{step:?} of {steps:#?}");
        }
    }
}

#[test]
#[ignore = "needs redis-server"]
fn it_publishes_like_a_real_server() {
    const STORY: [&str; 12] = [
        "PUBLISH a nobody",
        "UNSUBSCRIBE",
        "SUBSCRIBE a b a",
        "PING",
        "PING hello",
        "GET a",
        "UNSUBSCRIBE b c",
        "UNSUBSCRIBE",
        "SUBSCRIBE",
        "PUBLISH a",
        "PUBLISH a nobody",
        "ECHO the-end",
    ];
    let server = Server::start();
    let story = STORY.map(words);
    let ours = Sim::run(0, |rt| async move { ask_small(&rt, &STORY.map(words)).await });
    assert_eq!(ours, ask(server.port(), &encode(&story)));

    let steps = [
        (0, "HELLO 3"),
        (0, "SUBSCRIBE a b"),
        (0, "PING"),
        (1, "PUBLISH a 1"),
        (1, "PUBLISH c 2"),
        (1, "EVAL return(redis.call('PUBLISH','b',3)) 0"),
        (0, "UNSUBSCRIBE a"),
        (1, "PUBLISH a 4"),
    ];
    let steps = steps.map(|(by, command)| (by, words(command)));
    let ours = Sim::run(0, |rt| {
        let steps = steps.clone();
        async move {
            let net = Net::new(&rt);
            Redis::new(&rt).listen(&net.host("redis"), 6379).unwrap();
            let connect = || net.host("client").connect("redis:6379");
            let clients = [connect().await.unwrap(), connect().await.unwrap()];
            exchange(clients, &steps).await
        }
    });
    let theirs = smol::block_on(async {
        let connect = || smol::net::TcpStream::connect(("127.0.0.1", server.port()));
        let clients = [connect().await.unwrap(), connect().await.unwrap()];
        exchange(clients, &steps).await
    });
    assert_eq!(ours[1..], theirs[1..]);
}

/// The shared limit and lease scripts return the same results, apart from elapsed time.
#[test]
#[ignore = "needs redis-server"]
fn it_shares_limits_like_a_real_server() {
    const TAKE: &str = include_str!("../../src/limit/take_tokens.lua");
    const ADJUST: &str = include_str!("../../src/limit/adjust_tokens.lua");
    const SHARE: &str = include_str!("../../src/limit/share_permits.lua");
    const LOWEST: &str = include_str!("../../src/limit/lowest_settings.lua");
    const HOLD: &str = include_str!("../../src/lease/hold.lua");
    let server = Server::start();
    for seed in 0..50 {
        let (commands, ours, time) = Sim::run(seed, |rt| async move {
            let draw = |below: u64| rt.entropy() % below;
            let time = rt.wall_clock().duration_since(UNIX_EPOCH).unwrap().as_secs();
            let mut all = vec![words("FLUSHALL")];
            for _ in 0..20 {
                let (wanted, least, spare) = (1 + draw(4), draw(4), draw(3));
                // One token per hour.
                let take = format!("EVAL script 1 a 2.5e-10 5 {wanted} {least} {spare} 200000");
                let (change, pause) = (draw(9) as i64 - 6, draw(10) / 9 * 3_000_000_000);
                let suspension = draw(10) / 9 * 2_000_000_000;
                let adjust = format!("EVAL script 1 a 2.5e-10 5 {change} {pause} {suspension}");
                let (id, used, more, least) = (draw(3), draw(3), draw(4), draw(5));
                let wanted = used + more;
                let share = format!("EVAL script 1 b {id} {used} {wanted} {least} 4 3600000");
                let (rate, burst) = ([10.0, 2.5, 0.1, 1e-9][draw(4) as usize], 1 + draw(9));
                let lowest = format!("EVAL script 1 c {rate} {burst} 10000");
                let lives = [0, 3_600_000, 86_400_000][draw(3) as usize];
                let hold =
                    format!("EVAL script 1 d {} 0 {lives} 86400000 {}", draw(3), draw(2) * 10_000);
                for (command, script) in
                    [(take, TAKE), (adjust, ADJUST), (share, SHARE), (lowest, LOWEST), (hold, HOLD)]
                {
                    let mut command = words(&command);
                    command[1] = script.to_owned();
                    all.push(command);
                }
            }
            all.push(words("ECHO the-end"));
            let replies = ask_small(&rt, &all).await;
            (all, replies, time)
        });
        // Use the same turn on both servers, since it changes every second.
        let turn = |word: &String| {
            word.replace("math.floor(now / 1000) * more", &format!("{time} * more"))
        };
        let same: Vec<Command> =
            commands.iter().map(|command| command.iter().map(turn).collect()).collect();
        let theirs = ask(server.port(), &encode(&same));
        assert_eq!(ours.lines().count(), theirs.lines().count(), "{theirs}");
        for (ours, theirs) in ours.lines().zip(theirs.lines()) {
            let number = |line: &str| line.strip_prefix(':').and_then(|n| n.parse::<i64>().ok());
            let is_time = |number: i64| !(0..=1_000).contains(&number);
            match (number(ours), number(theirs)) {
                (Some(ours), Some(theirs)) if ours == theirs => {}
                // A lease's fencing token, which is at least the server's time in microseconds.
                (Some(ours), Some(theirs)) if ours.min(theirs) > 1_000_000_000_000_000 => {
                    assert!(ours.abs_diff(time as i64 * 1_000_000) < 60_000_000, "{ours}");
                }
                (Some(ours), Some(theirs)) if is_time(ours) || is_time(theirs) => {
                    assert!(
                        ours.abs_diff(theirs) < 60_000_000,
                        "simulated: {ours}, real: {theirs}"
                    );
                }
                _ => assert_eq!(ours, theirs, "{commands:#?}"),
            }
        }
    }
}
