//! A small HTTP server for a page.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock, RwLockWriteGuard};
use std::thread::spawn;

use mtaio::monitor::Page;

const HTML: &str = "text/html; charset=utf-8";
const JSON: &str = "application/json";
const TEXT: &str = "text/plain";

/// Serves a page at `/live` on a free port, until it is dropped.
pub struct Server {
    address: SocketAddr,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    content: Mutex<Option<Content>>,
    /// Replaces the page's `Content-Security-Policy`.
    policy: Mutex<Option<&'static str>>,
    needs_login: AtomicBool,
    /// Responses wait while this is locked for writing.
    gate: RwLock<()>,
    requests: AtomicU64,
    is_over: AtomicBool,
}

#[derive(Clone)]
enum Content {
    Live(Page),
    Recorded { html: String, json: String },
}

impl Server {
    pub fn start() -> Self {
        let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let server = Self { address: listener.local_addr().unwrap(), state: Arc::default() };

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
        *self.state.content.lock().unwrap() = page.cloned().map(Content::Live);
    }

    /// Serves the page as it is now, which also works for a page in a simulation.
    pub fn publish(&self, page: &Page) {
        let content = Content::Recorded { html: page.html(), json: page.json() };
        *self.state.content.lock().unwrap() = Some(content);
    }

    /// Updates the data but not the HTML, like a proxy that caches the latter.
    pub fn publish_data(&self, page: &Page) {
        let data = page.json();
        if let Some(Content::Recorded { json, .. }) = &mut *self.state.content.lock().unwrap() {
            *json = data;
        }
    }

    pub fn replace_policy(&self, policy: &'static str) {
        *self.state.policy.lock().unwrap() = Some(policy);
    }

    /// Rejects requests without the login `ada:secret`.
    pub fn require_login(&self) {
        self.state.needs_login.store(true, Ordering::Relaxed);
    }

    /// Delays all responses until the guard is dropped.
    pub fn hold(&self) -> RwLockWriteGuard<'_, ()> {
        self.state.gate.write().unwrap()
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
    let headers: Vec<_> = lines.map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    state.requests.fetch_add(1, Ordering::Relaxed);
    drop(state.gate.read());

    let has_login = headers.iter().any(|line| line == "Authorization: Basic YWRhOnNlY3JldA==");
    let is_denied = state.needs_login.load(Ordering::Relaxed) && !has_login;
    let Some(content) = state.content.lock().unwrap().clone() else { return Ok(()) };
    let (status, kind, body) = match (first.split(' ').nth(1), content) {
        _ if is_denied => ("401 Unauthorized\r\nWWW-Authenticate: Basic", TEXT, String::new()),
        (Some("/live"), Content::Live(page)) => ("200 OK", HTML, page.html()),
        (Some("/live"), Content::Recorded { html, .. }) => ("200 OK", HTML, html),
        (Some("/live.json"), Content::Live(page)) => ("200 OK", JSON, page.json()),
        (Some("/live.json"), Content::Recorded { json, .. }) => ("200 OK", JSON, json),
        _ => ("404 Not Found", TEXT, String::new()),
    };

    let policy = state.policy.lock().unwrap().unwrap_or(Page::CONTENT_SECURITY_POLICY);
    let length = body.len();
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
