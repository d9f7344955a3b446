//! A network between a node and a server.

#![allow(clippy::disallowed_methods, reason = "it has threads and a clock of its own")]

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Adds latency in each direction. While the link is cut, data is buffered and delivered late.
#[derive(Debug)]
pub struct Network {
    pub port: u16,
    pub is_cut: Arc<AtomicBool>,
}

impl Network {
    pub fn to(server: u16, latency: Duration) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port should be free");
        let port = listener.local_addr().expect("the socket should be bound").port();
        let is_cut = Arc::new(AtomicBool::new(false));
        let cut = Arc::clone(&is_cut);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(("127.0.0.1", server)) else { continue };
                for (from, to) in [(&client, &server), (&server, &client)] {
                    let (Ok(from), Ok(to)) = (from.try_clone(), to.try_clone()) else { break };
                    let _immediate = to.set_nodelay(true);
                    forward(from, to, latency, Arc::clone(&cut));
                }
            }
        });
        Self { port, is_cut }
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, latency: Duration, is_cut: Arc<AtomicBool>) {
    let (sender, sent) = mpsc::channel::<(Instant, Vec<u8>)>();
    let source = from.try_clone();
    thread::spawn(move || {
        let mut some = vec![0; 1 << 14];
        while let Ok(count @ 1..) = from.read(&mut some) {
            if sender.send((Instant::now(), some[..count].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (at, bytes) in sent {
            thread::sleep((at + latency).saturating_duration_since(Instant::now()));
            while is_cut.load(Ordering::Relaxed) {
                thread::sleep(Duration::from_millis(1));
            }
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        for stream in source.into_iter().chain([to]) {
            let _closed = stream.shutdown(Shutdown::Both);
        }
    });
}
