//! A small HTTP server for a page.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::spawn;

use mtaio::monitor::Page;

/// Serves a page at `/live` on a free port, until it is dropped.
pub struct Server {
    address: SocketAddr,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    page: Mutex<Option<Page>>,
    requests: AtomicU64,
    is_over: AtomicBool,
}

impl Server {
    pub fn start(page: &Page) -> Self {
        let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let server = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        server.serve(Some(page));

        let state = Arc::clone(&server.state);
        spawn(move || {
            while let Ok((stream, _)) = listener.accept() {
                if state.is_over.load(Ordering::Relaxed) {
                    return;
                }
                // A browser may open a connection and never use it, which must not block the others.
                let state = Arc::clone(&state);
                spawn(move || answer(&stream, &state));
            }
        });
        server
    }

    /// Without a page, the server closes connections without a reply. It keeps its port, which
    /// another process could take otherwise.
    pub fn serve(&self, page: Option<&Page>) {
        *self.state.page.lock().unwrap() = page.cloned();
    }

    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn requests(&self) -> u64 {
        self.state.requests.load(Ordering::Relaxed)
    }
}

fn answer(mut stream: &TcpStream, state: &State) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines();
    let Some(first) = lines.next().transpose()? else { return Ok(()) };
    lines.take_while(|line| line.as_ref().is_ok_and(|line| !line.is_empty())).for_each(drop);
    state.requests.fetch_add(1, Ordering::Relaxed);

    let Some(page) = state.page.lock().unwrap().clone() else { return Ok(()) };
    let (status, kind, body) = match first.split(' ').nth(1) {
        Some("/live") => ("200 OK", "text/html; charset=utf-8", page.html()),
        Some("/live.json") => ("200 OK", "application/json", page.json()),
        _ => ("404 Not Found", "text/plain", String::new()),
    };
    let (policy, length) = (Page::CONTENT_SECURITY_POLICY, body.len());
    let head = format!("Content-Type: {kind}\r\nContent-Security-Policy: {policy}");
    write!(stream, "HTTP/1.1 {status}\r\n{head}\r\nContent-Length: {length}\r\n")?;
    write!(stream, "Connection: close\r\n\r\n{body}")
}

impl Drop for Server {
    fn drop(&mut self) {
        self.serve(None);
        self.state.is_over.store(true, Ordering::Relaxed);
        // Wakes the thread, which waits for a connection.
        let _ = TcpStream::connect(self.address);
    }
}
