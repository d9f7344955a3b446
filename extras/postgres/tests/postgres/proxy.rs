//! A TCP proxy in front of a test server, whose connections can be slow, fall silent or be lost.
//! It can also stand for a host name that moves to another server.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use event_listener::Event;
use futures_util::future::{select, try_join};
use mtaio::{Runtime, RuntimeExt, Task};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// The protocol's `Execute` message for the unnamed portal, which drivers send once per statement.
const EXECUTE: &[u8] = b"E\0\0\0\x09\0\0\0\0\0";

pub(crate) struct Proxy {
    port: u16,
    faults: Arc<Faults>,
    _listener: Task<()>,
}

#[derive(Default)]
struct Faults {
    /// The server that new connections reach.
    server_port: AtomicU16,
    /// The port of a server whose connections are silent.
    vanished: Mutex<Option<u16>>,
    /// The bytes after which a connection falls silent. The first connection that sends them takes them out.
    trigger: Mutex<Option<&'static [u8]>>,
    delays: Mutex<Delays>,
    /// How long a new connection takes to reach the server.
    distance: Mutex<Duration>,
    is_down: AtomicBool,
    disconnect: Event,
}

/// The minimum time that each step takes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Delays {
    pub(crate) connect: Duration,
    pub(crate) statement: Duration,
}

impl Proxy {
    pub(crate) async fn start(rt: &impl Runtime, server_port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        let faults = Arc::new(Faults { server_port: server_port.into(), ..Faults::default() });

        let shared = Arc::clone(&faults);
        let listener = rt.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let faults = Arc::clone(&shared);
                let disconnected = faults.disconnect.listen();
                tokio::spawn(async move {
                    select(disconnected, pin!(forward(client, &faults))).await;
                });
            }
        });
        Ok(Self { port, faults, _listener: listener })
    }

    pub(crate) const fn port(&self) -> u16 {
        self.port
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres", self.port)
    }

    /// The next request that contains `bytes` is the last that its connection forwards. It still gets its reply.
    pub(crate) fn fall_silent_after(&self, bytes: &'static [u8]) {
        *self.faults.trigger.lock() = Some(bytes);
    }

    pub(crate) fn has_fallen_silent(&self) -> bool {
        self.faults.trigger.lock().is_none()
    }

    /// Delays new connections before they reach the server. Unlike with [`Delays::connect`], a
    /// connect that is cancelled meanwhile costs the server no process.
    pub(crate) fn delay_arrivals(&self, delay: Duration) {
        *self.faults.distance.lock() = delay;
    }

    /// Starts or ends an outage. A connection that sends anything during one is silent for good.
    pub(crate) fn set_down(&self, is_down: bool) {
        self.faults.is_down.store(is_down, Ordering::SeqCst);
    }

    /// Sends new connections to another server. The open ones stay where they are.
    pub(crate) fn redirect(&self, server_port: u16) {
        self.faults.server_port.store(server_port, Ordering::SeqCst);
    }

    /// Silences all connections to that server, without closing them.
    pub(crate) fn let_vanish(&self, server_port: u16) {
        *self.faults.vanished.lock() = Some(server_port);
    }

    /// Closes the open connections. The proxy doesn't pass it on when a server closes them.
    pub(crate) fn disconnect(&self) {
        self.faults.disconnect.notify(usize::MAX);
    }

    /// Closes the open connections, and slows down all later ones.
    pub(crate) fn disconnect_and_delay(&self, delays: Delays) {
        *self.faults.delays.lock() = delays;
        self.disconnect();
    }
}

async fn forward(mut client: TcpStream, faults: &Faults) -> io::Result<()> {
    let server_port = faults.server_port.load(Ordering::SeqCst);
    let delays = *faults.delays.lock();
    let connected = sleep(delays.connect);

    let distance = *faults.distance.lock();
    let mut greeting = Vec::new();
    if !distance.is_zero() && timeout(distance, client.read_to_end(&mut greeting)).await.is_ok() {
        return Ok(());
    }
    if faults.is_down.load(Ordering::SeqCst) {
        return client.read_to_end(&mut greeting).await.map(drop);
    }

    let mut server = TcpStream::connect(("127.0.0.1", server_port)).await?;
    server.write_all(&greeting).await?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();

    let requests = async {
        let mut buffer = vec![0; 1 << 16];
        let mut is_silent = false;
        while let length @ 1.. = from_client.read(&mut buffer).await? {
            let request = &buffer[..length];
            let contains = |bytes: &[u8]| request.windows(bytes.len()).any(|part| part == bytes);
            is_silent |= faults.is_down.load(Ordering::SeqCst);
            is_silent |= *faults.vanished.lock() == Some(server_port);
            if is_silent {
                continue;
            }

            is_silent = faults.trigger.lock().take_if(|bytes| contains(bytes)).is_some();
            if !delays.statement.is_zero() && contains(EXECUTE) {
                sleep(delays.statement).await;
            }
            to_server.write_all(request).await?;
        }
        to_server.shutdown().await
    };
    // The server starts its backend during the delay, so that a busy machine adds little to it.
    let replies = async {
        connected.await;
        tokio::io::copy(&mut from_server, &mut to_client).await
    };
    try_join(requests, replies).await.map(drop)
}
