//! The simulated network: what hosts, links and connections guarantee.

use std::assert_matches;
use std::cell::Cell;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::{AsyncReadExt, AsyncWriteExt};
use mtaio_runtime::{Instant, Runtime, RuntimeExt};
use mtaio_sim::net::{Connection, Host, Link, Net};
use mtaio_sim::{Cancel, Diagnosis, Explore, Faults, Sim};

use crate::guarantees::common::ms;

/// Starts a server that sends everything back, and at the end of the stream says goodbye.
fn echo(host: &Host) {
    let listener = host.listen(7).unwrap();
    let rt = host.clone();
    let serve = async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            let echo = async move {
                let mut buf = [0; 512];
                while let Ok(count) = connection.read(&mut buf).await {
                    let answer = if count == 0 { b"bye" } else { &buf[..count] };
                    if connection.write_all(answer).await.is_err() || count == 0 {
                        break;
                    }
                }
            };
            rt.spawn_named("echo", echo).detach();
        }
    };
    host.spawn_named("serve", serve).detach();
}

async fn ask(connection: &mut Connection, text: &[u8]) -> std::io::Result<Vec<u8>> {
    connection.write_all(text).await?;
    let mut answer = vec![0; text.len()];
    connection.read_exact(&mut answer).await?;
    Ok(answer)
}

/// A client and the echo server, with these links.
async fn connected(rt: &Sim, link: Link) -> (Net, Connection) {
    let net = Net::new(rt);
    net.set_all_links(link);
    echo(&net.host("server"));
    let connection = net.host("client").connect("server:7").await.unwrap();
    (net, connection)
}

#[test]
fn latency_and_bandwidth_take_exactly_their_time() {
    Sim::explore(Explore::new(), |rt| async move {
        let link = Link::new().latency(ms(10)).bandwidth(1_000);
        let (_net, mut connection) = connected(&rt, link).await;
        assert_eq!(rt.now(), Instant::ZERO + ms(20), "expected one round trip");
        // 100 bytes occupy the link for 100 ms, in each direction.
        assert_eq!(ask(&mut connection, &[1; 100]).await.unwrap(), [1; 100]);
        assert_eq!(rt.now(), Instant::ZERO + ms(20) + ms(2 * 110));
    });
}

#[test]
#[ignore = "slow"]
fn data_arrives_in_order_and_completely() {
    let link = Link::new().latency(ms(1)).jitter(ms(20)).partial_io(0.5).buffer(100);
    let faults = Faults::new().spurious_polls(0.1).late_timers(ms(3));
    for explore in [Explore::new().rescue_before_time(), Explore::new().faults(faults)] {
        Sim::explore(explore, |rt| async move {
            let (_net, connection) = connected(&rt, link).await;
            let sent: Vec<u8> = (0..3_000_u32).map(|number| (number % 251) as u8).collect();
            let connection = Arc::new(connection);
            let writer = rt.spawn({
                let (connection, sent) = (Arc::clone(&connection), sent.clone());
                async move {
                    (&*connection).write_all(&sent).await.unwrap();
                    (&*connection).close().await.unwrap();
                }
            });
            let mut received = Vec::new();
            (&*connection).read_to_end(&mut received).await.unwrap();
            writer.await.unwrap();
            assert_eq!(
                received,
                [&sent[..], b"bye"].concat(),
                "a half-closed stream should still read"
            );
        });
    }
}

#[test]
fn a_connection_has_the_traits_of_tokio_by_the_compat_layer() {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, split};
    use tokio_util::compat::FuturesAsyncReadCompatExt;

    Sim::explore(Explore::new(), |rt| async move {
        let link = Link::new().latency(ms(1)).partial_io(0.3);
        let (reader, mut writer) = split(connected(&rt, link).await.1.compat());
        writer.write_all(b"one\ntwo\n").await.unwrap();
        writer.shutdown().await.unwrap();
        let mut lines = BufReader::new(reader).lines();
        for line in ["one", "two", "bye"] {
            assert_eq!(lines.next_line().await.unwrap().as_deref(), Some(line));
        }
        assert_eq!(lines.next_line().await.unwrap(), None);
    });
}

#[test]
fn a_side_that_leaves_with_unread_data_resets_the_connection() {
    Sim::explore(Explore::new(), |rt| async move {
        let net = Net::new(&rt);
        let listener = net.host("server").listen(7).unwrap();
        let mut client = net.host("client").connect("localhost:7").await;
        assert_eq!(client.unwrap_err().kind(), ErrorKind::ConnectionRefused);
        client = net.host("client").connect("server:7").await;
        let mut client = client.unwrap();
        let (server, address) = listener.accept().await.unwrap();
        assert_eq!((address, client.peer_addr()), (client.local_addr(), listener.local_addr()));
        client.write_all(b"a long request").await.unwrap();
        drop(server);
        assert_eq!(client.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    });
}

#[test]
fn a_connection_that_a_server_resets_loses_unread_data() {
    Sim::explore(Explore::new(), |rt| async move {
        let net = Net::new(&rt);
        let listener = net.host("server").listen(7).unwrap();
        let mut client = net.host("client").connect("server:7").await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        server.write_all(b"an answer").await.unwrap();
        server.reset();
        for connection in [&mut client, &mut server] {
            let read = connection.read(&mut [0]).await.unwrap_err();
            let written = connection.write(&[0]).await.unwrap_err();
            assert_eq!([read.kind(), written.kind()], [ErrorKind::ConnectionReset; 2]);
        }
    });
}

#[test]
fn wrong_addresses_are_errors_that_name_them() {
    Sim::run(1, |rt| async move {
        let net = Net::new(&rt);
        let (client, server) = (net.host("client"), net.host("server"));
        let _listener = server.listen(7).unwrap();
        assert_eq!(server.listen(7).unwrap_err().to_string(), "port 7 of `server` is in use");
        for (to, kind, message) in [
            ("server", ErrorKind::InvalidInput, "invalid address \"server\", expected a host and "),
            ("redis:7", ErrorKind::NotFound, "the simulated network has no host `redis`"),
            ("server:8", ErrorKind::ConnectionRefused, "`server:8` refuses"),
        ] {
            let error = client.connect(to).await.unwrap_err();
            assert_eq!(error.kind(), kind);
            assert!(error.to_string().starts_with(message), "{error}");
        }
        assert!(client.connect("10.0.0.2:7").await.is_ok());
    });
}

#[test]
fn a_reset_is_found_shrunk_replayed_and_reported() {
    let link = Link::new().latency(ms(1)).jitter(ms(5)).partial_io(0.2).resets(0.1);
    let scenario = |rt: Sim| async move {
        let (_net, mut connection) = connected(&rt, link).await;
        for _ in 0..5 {
            assert!(ask(&mut connection, b"hello, server").await.is_ok(), "no answer");
        }
    };
    let failure = Sim::try_explore(Explore::new().seeds(0..1_000), scenario).unwrap_err();
    let report = failure.to_string();
    assert!(report.contains("connection from `client` to `server` reset after "), "{report}");
    let replay = failure.replay().unwrap();
    assert_eq!(replay.len(), 1, "only the reset should remain: {report}");
    // The second write breaks, which is the first answer. Nothing of it arrives, or the first half.
    for (replay, bytes) in [("n0=6", 13), ("n0=7", 13 + 6)] {
        let replayed = Explore::new().run_replay(&replay.parse().unwrap(), scenario);
        let (report, told) =
            (replayed.unwrap_err().to_string(), format!("reset after {bytes} bytes\n"));
        assert!(
            report.contains(&format!("* connection from `client` to `server` {told}")),
            "{report}"
        );
    }
}

#[test]
fn connects_and_connections_that_hang_fail_a_client_without_timeout() {
    let hanging = (Link::new().hanging_connects(0.1), "`server:7` hangs");
    let half_open = (Link::new().half_open(0.1), "is half open");
    for ((link, cause), diagnosis) in
        [(hanging, Diagnosis::Deadlock), (half_open, Diagnosis::Panicked)]
    {
        let failure = Sim::try_explore(Explore::new().seeds(0..1_000), |rt| async move {
            let (_net, mut connection) = connected(&rt, link).await;
            for _ in 0..50 {
                ask(&mut connection, b"hello").await.unwrap();
            }
        });
        let failure = failure.unwrap_err();
        assert_eq!(failure.diagnosis(), diagnosis);
        let report = failure.to_string();
        assert!(report.contains(cause), "{report}");
    }
}

#[test]
fn a_partition_holds_data_back_until_it_heals() {
    Sim::explore(Explore::new(), |rt| async move {
        let (net, mut connection) = connected(&rt, Link::new().latency(ms(5))).await;
        connection.write_all(b"on its way").await.unwrap();
        rt.sleep(ms(2)).await;
        net.partition(["client"], ["server", "another"]);
        let asking = rt.spawn(async move {
            ask(&mut connection, b" and more").await.unwrap();
        });
        rt.advance(Duration::from_secs(119)).await;
        assert!(!asking.is_finished());
        net.heal();
        asking.await.unwrap();
        assert_eq!(rt.now(), Instant::ZERO + ms(10 + 2 + 10) + Duration::from_secs(119));
    });
}

#[test]
fn a_connection_to_a_vanished_peer_times_out() {
    for (request, seconds) in [("", 120), ("unacknowledged", 60 + 15 * 60)] {
        Sim::explore(Explore::new(), |rt| async move {
            let (net, mut connection) = connected(&rt, Link::new()).await;
            net.partition(["client"], ["server"]);
            rt.sleep(Duration::from_mins(1)).await;
            connection.write_all(request.as_bytes()).await.unwrap();

            assert_eq!(connection.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::TimedOut);
            assert_eq!(rt.now(), Instant::ZERO + Duration::from_secs(seconds));

            net.heal();
            assert_eq!(ask(&mut connection, b"1").await.unwrap_err().kind(), ErrorKind::TimedOut);
        });
    }
}

#[test]
fn a_write_that_waits_for_a_vanished_peer_times_out() {
    Sim::explore(Explore::new(), |rt| async move {
        let (net, mut connection) = connected(&rt, Link::new()).await;
        net.partition(["client"], ["server"]);

        let error = connection.write_all(&vec![0; 1_000_000]).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert_eq!(rt.now(), Instant::ZERO + Duration::from_mins(15));
    });
}

#[test]
fn a_connection_is_reset_if_its_peer_has_timed_out_in_a_partition() {
    Sim::explore(Explore::new(), |rt| async move {
        let (net, mut connection) = connected(&rt, Link::new().latency(ms(1))).await;
        net.partition(["client"], ["server"]);
        connection.write_all(b"too late").await.unwrap();
        rt.sleep(Duration::from_secs(121)).await;
        net.heal();

        assert_eq!(connection.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    });
}

#[test]
fn keepalive_ends_no_connection_whose_peer_is_reachable() {
    Sim::explore(Explore::new(), |rt| async move {
        let (net, mut connection) = connected(&rt, Link::new().latency(ms(1))).await;
        for _ in 0..3 {
            net.partition(["client"], ["server"]);
            rt.sleep(Duration::from_secs(100)).await;
            net.heal();
            rt.sleep(Duration::from_hours(24)).await;
        }
        assert_eq!(ask(&mut connection, b"hello").await.unwrap(), b"hello");
    });
}

#[test]
fn a_keepalive_probe_finds_that_the_peer_has_lost_power() {
    Sim::explore(Explore::new(), |rt| async move {
        let (net, mut connection) = connected(&rt, Link::new()).await;
        net.partition(["client"], ["server"]);
        echo(&net.host("server").restart());
        net.heal();

        assert_eq!(connection.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert_eq!(rt.now(), Instant::ZERO + Duration::from_secs(30));
    });
}

#[test]
fn a_crash_ends_tasks_and_connections_and_a_restart_starts_fresh() {
    Sim::explore(Explore::new(), |rt| async move {
        let (net, mut connection) = connected(&rt, Link::new().latency(ms(1))).await;
        let server = net.host("server");
        let ticks = Arc::new(AtomicU32::new(0));
        let ticker = server.spawn({
            let (rt, ticks) = (server.clone(), Arc::clone(&ticks));
            async move {
                loop {
                    rt.sleep(ms(1)).await;
                    ticks.fetch_add(1, SeqCst);
                }
            }
        });
        rt.advance(ms(5)).await;
        server.crash();
        assert!(ticker.await.is_err());
        assert_eq!(
            ask(&mut connection, b"1").await.unwrap_err().kind(),
            ErrorKind::ConnectionReset
        );
        let client = net.host("client");
        assert!(client.connect("server:7").await.is_err(), "the port should be closed");
        assert!(server.spawn(async {}).await.is_err(), "spawning on a crashed process should fail");
        assert_eq!(server.listen(7).unwrap_err().kind(), ErrorKind::NotConnected);
        assert_eq!(ticks.load(SeqCst), 5);

        echo(&server.restart());
        let mut connection = client.connect("server:7").await.unwrap();
        assert_eq!(ask(&mut connection, b"2").await.unwrap(), b"2");
    });
}

#[test]
fn the_clock_and_the_random_numbers_of_a_host_go_on_after_a_restart() {
    let observe = |restarts: bool| {
        Sim::run(7, |rt| async move {
            let mut host = Net::new(&rt).host("server");
            host.sleep(ms(5)).await;
            let before = host.entropy();
            if restarts {
                host = host.restart();
            }
            assert_eq!(host.now(), Instant::ZERO + ms(5));
            host.sleep(ms(5)).await;
            (host.now(), host.wall_clock(), before, host.entropy())
        })
    };
    assert_eq!(observe(true), observe(false));
    assert_eq!(observe(true).0, Instant::ZERO + ms(10));
}

#[test]
fn a_loss_of_power_leaves_connections_half_open_until_the_client_writes() {
    Sim::explore(Explore::new(), |rt| async move {
        let (net, mut connection) = connected(&rt, Link::new().latency(ms(1))).await;
        net.partition(["client"], ["server"]);
        echo(&net.host("server").restart());
        net.heal();
        let mut buf = [0];
        let reading = connection.read(&mut buf);
        let timer = rt.sleep(Duration::from_secs(20));
        let first = select(Box::pin(reading), timer).await;
        assert_matches!(first, Either::Right(_), "the client should not notice the power loss");
        drop(first);
        assert_eq!(
            ask(&mut connection, b"1").await.unwrap_err().kind(),
            ErrorKind::ConnectionReset
        );
    });
}

#[test]
fn a_task_may_crash_its_own_host() {
    Sim::explore(Explore::new(), |rt| async move {
        let host = Net::new(&rt).host("server");
        let own = host.clone();
        let task = host.spawn(async move {
            own.crash();
            own.yield_now().await;
            unreachable!("the task should have ended");
        });
        assert!(task.await.is_err());
    });
}

#[test]
fn a_task_of_a_host_can_be_cancelled_at_its_awaits() {
    let answered = Cell::new((0, 0));
    let explore = Explore::new().seeds(0..5).cancel(Cancel::AtEveryAwait("echo"));
    Sim::explore(explore, |rt| {
        let answered = &answered;
        async move {
            let (_net, mut connection) = connected(&rt, Link::new()).await;
            let (some, all) = answered.get();
            let answer = ask(&mut connection, b"hello").await;
            answered.set((some + u32::from(answer.is_ok()), all + 1));
        }
    });
    let (some, all) = answered.get();
    assert!(some > 0 && some < all, "{some} of {all}");
}

/// Clients, partitions and crashes at random times. It always fails, with the end and the result of each call
/// in the message.
async fn chaos(rt: Sim) {
    let net = Net::new(&rt);
    let link = Link::new().latency(ms(1)).jitter(ms(9)).partial_io(0.2);
    net.set_all_links(link.resets(0.2).half_open(0.1).refused_connects(0.1));
    echo(&net.host("server"));
    let clients = ["a", "b", "c"].map(|name| {
        let client = net.host(name);
        rt.spawn(async move {
            let mut seen = Vec::new();
            for _ in 0..5 {
                let asking = async {
                    let mut connection = client.connect("server:7").await?;
                    ask(&mut connection, b"hello").await
                };
                let result = match select(Box::pin(asking), client.sleep(ms(100))).await {
                    Either::Left((result, _)) => Some(result.map_err(|error| error.kind())),
                    Either::Right(_) => None,
                };
                seen.push((client.now(), result));
            }
            seen
        })
    });
    for _ in 0..3 {
        rt.sleep(ms(rt.entropy() % 100)).await;
        net.partition(["a"], ["server", "b"]);
        echo(&net.host("server").restart());
        rt.sleep(ms(rt.entropy() % 100)).await;
        net.heal();
    }
    let mut seen = Vec::new();
    for client in clients {
        seen.extend(client.await.unwrap());
    }
    assert!(seen.is_empty(), "{seen:?}");
}

#[test]
fn runs_with_partitions_and_crashes_are_replayed_exactly() {
    let explore = Explore::new().record();
    for seed in 0..20 {
        let failure = explore.run_seed(seed, chaos).unwrap_err();
        let recorded = failure.report().replay().unwrap();
        for again in [explore.run_seed(seed, chaos), explore.run_replay(recorded, chaos)] {
            let again = again.unwrap_err();
            assert_eq!(again.panic_message(), failure.panic_message());
            assert_eq!(again.report().trace_hash(), failure.report().trace_hash());
        }
    }
}

#[test]
fn ten_thousand_connections_need_less_than_100_mib() {
    let measured = allocation_counter::measure(|| {
        Sim::run(1, |rt| async move {
            let (net, _first) = connected(&rt, Link::new().latency(ms(1))).await;
            let client = net.host("client");
            let mut connections = Vec::new();
            for _ in 0..10_000 {
                let mut connection = client.connect("server:7").await.unwrap();
                ask(&mut connection, &[7; 300]).await.unwrap();
                connections.push(connection);
            }
        });
    });
    assert!(measured.bytes_max < 100 << 20, "{} bytes", measured.bytes_max);
}
