//! `mtaio-hyper` as a poller of many hosts, some of them off, in a process with a limit on files.

use std::future::pending;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::{AsyncRead, AsyncWrite, StreamExt, stream};
use http::{Request, StatusCode};
use mtaio::RuntimeExt;
use mtaio_hyper::Client;
use mtaio_sim::net::Net;

use crate::world::{Error, World, ms};

/// "Too many open files", for the process and for the system.
const EMFILE: i32 = if cfg!(windows) { 10_024 } else { 24 };
const ENFILE: i32 = if cfg!(windows) { 10_055 } else { 23 };

const RESPONSE: &[u8] = b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";

pub(super) async fn run(w: World) -> Result<(), Error> {
    let mut builder = Client::builder();
    if let Some(timeout) = w.time("connect_timeout", "none none none 1500") {
        builder = builder.connect_timeout(timeout);
    }
    let world = w.clone();
    let files = Arc::new(());
    let builder =
        builder.connector(move |host, _port| connect(world.clone(), host, open(&world, &files)));
    let client = builder.build(&Net::new(w.sim()).host("poller"))?;

    let hosts: u64 = w.number("hosts", "24 48");
    let concurrency: usize = w.number("concurrency", "4 8");
    for round in 0..w.number::<u64>("rounds", "2 3") {
        let check = |host| check(&w, &client, round * hosts + host, host);
        stream::iter(0..hosts).for_each_concurrent(concurrency, check).await;
        w.sleep(ms(w.number("pause_ms", "0 10000"))).await;
    }
    Ok(())
}

async fn check(w: &World, client: &Client, id: u64, host: u64) {
    let is_off = w.pick(host) % 100 < w.number("off_percent", "50 0 20 80");
    let url = format!("http://{}-{host}/", if is_off { "off" } else { "live" });
    let request = async {
        let response = client.send(Request::get(url).body(String::new())?).await?;
        Ok::<StatusCode, Error>(response.status())
    };

    let patience = w.nearly(ms(w.number("patience_ms", "1000 300 5000")), id);
    match w.give_up_after(patience, request).await {
        Some(result) => w.outcome("result", id, &result),
        None => w.log("left", id),
    }
}

/// Each open file is a clone of `files`.
fn open(w: &World, files: &Arc<()>) -> io::Result<Arc<()>> {
    let used = Arc::strong_count(files) - 1;
    if w.optional("max_files", "none 12 16").is_none_or(|limit: usize| used < limit) {
        return Ok(Arc::clone(files));
    }

    Err(match w.choose("shortage", "process system wrapped") {
        "process" => io::Error::from_raw_os_error(EMFILE),
        "system" => io::Error::from_raw_os_error(ENFILE),
        _ => io::Error::other(io::Error::from_raw_os_error(EMFILE)),
    })
}

async fn connect(w: World, host: String, file: io::Result<Arc<()>>) -> io::Result<Socket> {
    w.log("connect", &host);
    let socket = Socket { _file: file?, unread: None, reader: None };
    if host.starts_with("off") {
        pending::<()>().await;
    }

    w.sleep(w.about(ms(20), (&host, w.next_attempt(&host, 0)))).await;
    Ok(socket)
}

/// A connection to a host that responds as soon as a request begins.
struct Socket {
    _file: Arc<()>,
    /// `None` before the request.
    unread: Option<&'static [u8]>,
    reader: Option<Waker>,
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(unread) = &mut self.unread {
            return Poll::Ready(io::Read::read(unread, buf));
        }
        self.reader = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.unread.get_or_insert(RESPONSE);
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
        Poll::Ready(Ok(buf.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
