//! Serves the metrics over HTTP, from a thread that answers every path.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use mtaio::monitor::Registry;

/// The timeout for reading a request and writing a response.
const PATIENCE: Duration = Duration::from_secs(1);

/// The maximum size of a request, in bytes. The rest is not read.
const REQUEST: u64 = 16 << 10;

/// The server, which stops when this is dropped.
pub struct Server {
    address: SocketAddr,
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    pub fn start(listener: TcpListener, registry: Registry) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let is_over = Arc::new(AtomicBool::new(false));
        let over = Arc::clone(&is_over);
        let thread = thread::Builder::new().name("flights-metrics".into()).spawn(move || {
            for stream in listener.incoming() {
                if over.load(Ordering::Relaxed) {
                    return;
                }
                // Client errors don't stop the server.
                let _ = stream.and_then(|stream| answer(&stream, &registry));
            }
        })?;
        Ok(Self { address, is_over, thread: Some(thread) })
    }

    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        // Wakes the thread, which waits for a connection.
        if TcpStream::connect_timeout(&reachable(self.address), PATIENCE).is_ok()
            && let Some(thread) = self.thread.take()
        {
            let _ = thread.join();
        }
    }
}

/// Windows can't connect to an unspecified address such as 0.0.0.0, so this replaces it.
fn reachable(address: SocketAddr) -> SocketAddr {
    match address {
        _ if !address.ip().is_unspecified() => address,
        SocketAddr::V4(_) => (Ipv4Addr::LOCALHOST, address.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::LOCALHOST, address.port()).into(),
    }
}

fn answer(mut stream: &TcpStream, registry: &Registry) -> io::Result<()> {
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    for line in BufReader::new(stream.take(REQUEST)).lines() {
        if line?.is_empty() {
            break;
        }
    }
    let (kind, text) = (Registry::CONTENT_TYPE, registry.render());
    let length = text.len();
    let head = format!("Content-Type: {kind}\r\nContent-Length: {length}\r\nConnection: close");
    write!(stream, "HTTP/1.1 200 OK\r\n{head}\r\n\r\n{text}")
}
