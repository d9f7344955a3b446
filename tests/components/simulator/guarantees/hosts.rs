//! Addresses, ports and partitions of simulated hosts.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::IpAddr;

use futures_util::{AsyncReadExt, AsyncWriteExt};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::net::{Link, Net};
use mtaio_sim::{Explore, Sim};
use mtaio_test::grows_with_the_work;

use crate::guarantees::common::ms;

#[test]
fn port_0_opens_a_free_port() {
    Sim::run(1, |rt| async move {
        let net = Net::new(&rt);
        let (server, client) = (net.host("server"), net.host("client"));
        let listeners = [(); 3].map(|()| server.listen(0).unwrap());
        let ports: BTreeSet<u16> = listeners.iter().map(|one| one.local_addr().port()).collect();
        assert!(ports.len() == 3 && !ports.contains(&0), "{ports:?}");
        for listener in &listeners {
            let connection = client.connect(&listener.local_addr().to_string()).await.unwrap();
            assert_eq!(connection.peer_addr(), listener.local_addr());
            assert!(listener.accept().await.is_ok());
        }
        // All ports are in use after some time.
        let all: Vec<_> = std::iter::from_fn(|| server.listen(0).ok()).collect();
        assert_eq!(all.len(), 16_384 - 3);
        let message = "`server` has no free port";
        assert_eq!(server.listen(0).unwrap_err().to_string(), message);
    });
}

#[test]
fn up_to_4096_connections_wait_to_be_accepted() {
    Sim::run(1, |rt| async move {
        let net = Net::new(&rt);
        let _listener = net.host("server").listen(80).unwrap();
        let client = net.host("client");
        let mut waiting = Vec::new();
        for _ in 0..4_096 {
            waiting.push(client.connect("server:80").await.unwrap());
        }

        let refused = client.connect("server:80").await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    });
}

#[test]
fn both_ends_of_a_connection_to_localhost_have_its_address() {
    Sim::run(1, |rt| async move {
        let server = Net::new(&rt).host("server");
        let listener = server.listen(80).unwrap();
        for (name, address) in
            [("localhost", "127.0.0.1"), ("127.0.0.1", "127.0.0.1"), ("server", "10.0.0.1")]
        {
            let client = server.connect(&format!("{name}:80")).await.unwrap();
            let (accepted, from) = listener.accept().await.unwrap();
            let address: IpAddr = address.parse().unwrap();
            assert_eq!([client.local_addr().ip(), client.peer_addr().ip()], [address; 2]);
            assert_eq!((from, accepted.local_addr()), (client.local_addr(), client.peer_addr()));
            assert_eq!(accepted.peer_addr(), from);
        }
    });
}

/// As on Linux: the first write is accepted, and refused by the other side.
#[test]
fn a_write_after_the_other_side_has_closed_is_a_broken_pipe() {
    Sim::explore(Explore::new(), |rt| async move {
        let net = Net::new(&rt);
        net.set_all_links(Link::new().latency(ms(1)));
        let listener = net.host("server").listen(7).unwrap();
        let mut client = net.host("client").connect("server:7").await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        drop(server);
        rt.sleep(ms(5)).await;
        client.write_all(b"a request").await.unwrap();
        rt.sleep(ms(5)).await;
        assert_eq!(client.write(b"more").await.unwrap_err().kind(), ErrorKind::BrokenPipe);
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0, "a read should return EOF");
    });
}

#[test]
fn partitions_cost_no_more_than_their_hosts() {
    grows_with_the_work("partitions", |count| {
        Sim::run(1, |rt| async move {
            let net = Net::new(&rt);
            let names: Vec<String> = (0..count).map(|number| format!("host {number}")).collect();
            let (some, others) = names.split_at(count / 2);
            let text = String::as_str;
            let listener = net.host(text(&others[0])).listen(1).unwrap();
            for _ in 0..3 {
                net.partition(some.iter().map(text), others.iter().map(text));
                let to = format!("{}:1", others[0]);
                let connecting = rt.spawn(net.host(text(&some[0])).connect(&to));
                rt.run_until_stalled().await;
                assert!(!connecting.is_finished());
                net.heal();
                assert!(connecting.await.unwrap().is_ok());
                assert!(listener.accept().await.is_ok());
            }
        });
    });
}

#[test]
fn partitions_add_up_until_they_heal() {
    Sim::run(1, |rt| async move {
        let net = Net::new(&rt);
        let hosts = ["a", "b", "c", "d"].map(|name| net.host(name));
        let listeners = hosts.each_ref().map(|host| host.listen(1).unwrap());
        // Repeated ones change nothing.
        for _ in 0..2 {
            net.partition(["a"], ["b", "a"]);
            net.partition(["b", "c"], ["d"]);
        }
        let reached = async || {
            let mut reached = Vec::new();
            for from in &hosts {
                for to in &hosts {
                    let connecting = rt.spawn(from.connect(&format!("{}:1", to.name())));
                    rt.run_until_stalled().await;
                    if connecting.is_finished() {
                        reached.push(format!("{}{}", from.name(), to.name()));
                    }
                }
            }
            reached.join(" ")
        };
        assert_eq!(reached().await, "aa ac ad bb bc ca cb cc da dd");
        net.heal();
        assert_eq!(reached().await.split(' ').count(), 16);
        drop(listeners);
    });
}
