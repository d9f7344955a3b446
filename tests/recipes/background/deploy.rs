//! Runs a server's `main` on a real socket, and signals it after 5 s of virtual time.
//!
//! A paused clock doesn't wait for sockets. So while the clients run, only [`pass`] advances it.

use std::cell::{Cell, RefCell};
use std::sync::mpsc;
use std::time::Duration;
use std::{io, net};

use ::tokio::io::{AsyncReadExt, AsyncWriteExt};
use ::tokio::net::TcpStream;
use ::tokio::runtime::{Builder, Runtime};
use ::tokio::time::{Instant, advance};

use crate::support::{MINUTE, finish};

pub(super) const SIGNAL: Duration = Duration::from_secs(5);

/// Docker's, which is the shortest.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

thread_local! {
    static RUNTIME: RefCell<Option<Runtime>> = const { RefCell::new(None) };
    static LISTENER: Cell<Option<net::TcpListener>> = const { Cell::new(None) };
    static PORT: Cell<u16> = const { Cell::new(0) };
}

/// Runs `main` beside its clients, checks that it exits in time, and returns the results of both.
pub(super) fn deploy<T: Send + 'static>(
    main: fn() -> anyhow::Result<()>,
    clients: impl Future<Output = T> + Send + 'static,
) -> (anyhow::Result<()>, T) {
    let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
    PORT.set(listener.local_addr().unwrap().port());
    LISTENER.set(Some(listener));

    // tokio doesn't advance a paused clock while a blocking task runs.
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let (hold, released) = mpsc::channel::<()>();
    runtime.spawn_blocking(move || released.recv_timeout(5 * MINUTE));
    let clients = runtime.spawn(async move {
        let _hold = hold;
        clients.await
    });

    RUNTIME.set(Some(runtime));
    let result = main();
    (result, RUNTIME.take().unwrap().block_on(finish(clients)).unwrap())
}

/// Advances the clock in small steps, so that the program keeps up.
pub(super) async fn pass(time: Duration) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        advance(Duration::from_millis(10)).await;
    }
}

/// A keep-alive connection, for responses without a body.
pub(super) struct Client(TcpStream);

pub(super) struct Reply {
    pub(super) status: u16,
    /// Whether it has `connection: close`.
    pub(super) is_last: bool,
}

impl Client {
    pub(super) async fn connect() -> Self {
        Self(TcpStream::connect(("127.0.0.1", PORT.get())).await.unwrap())
    }

    /// Returns once the server is waiting for the body of an order, which has one byte.
    pub(super) async fn begin_order() -> Self {
        let mut client = Self::connect().await;
        let head = "POST /orders HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 1\r\n\r\n";
        assert_eq!(client.send(head).await.unwrap().status, 100);
        client
    }

    pub(super) async fn order(&mut self, body: &str) -> io::Result<Reply> {
        let length = body.len();
        self.send(&format!("POST /orders HTTP/1.1\r\ncontent-length: {length}\r\n\r\n{body}")).await
    }

    pub(super) async fn send(&mut self, text: &str) -> io::Result<Reply> {
        self.0.write_all(text.as_bytes()).await?;

        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(self.0.read_u8().await?.into());
        }
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        Ok(Reply { status, is_last: head.contains("connection: close") })
    }
}

pub(super) mod mtaio_tokio {
    use std::io;

    pub(crate) use mtaio_tokio::Tokio;
    use tokio::time::{sleep, timeout};

    use super::{GRACE_PERIOD, RUNTIME, SIGNAL};

    pub(crate) fn block_on<T>(main: impl AsyncFnOnce(Tokio) -> T) -> io::Result<T> {
        let main = async {
            let rt = Tokio::current().map_err(io::Error::other)?;
            let result = timeout(SIGNAL + GRACE_PERIOD, main(rt)).await;
            Ok(result.expect("the program should exit within the grace period"))
        };
        RUNTIME.with_borrow(|runtime| runtime.as_ref().unwrap().block_on(main))
    }

    pub(crate) fn shutdown_signal() -> io::Result<impl Future<Output = ()>> {
        Ok(sleep(SIGNAL))
    }
}

pub(super) mod tokio {
    pub(crate) mod net {
        use std::io;

        use crate::background::deploy::LISTENER;

        pub(crate) enum TcpListener {}

        impl TcpListener {
            /// Returns this test's listener to the first caller.
            pub(crate) async fn bind(_address: &str) -> io::Result<tokio::net::TcpListener> {
                let listener = LISTENER.take().ok_or(io::ErrorKind::AddrInUse)?;
                listener.set_nonblocking(true)?;
                tokio::net::TcpListener::from_std(listener)
            }
        }
    }
}
