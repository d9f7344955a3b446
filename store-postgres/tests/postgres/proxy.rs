//! A TCP proxy in front of a test server, on which a connection can fall silent.

use std::io;
use std::sync::Arc;

use futures_util::future::try_join;
use mtaio::{Runtime, RuntimeExt, Task};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The bytes after which a connection falls silent. The first connection that sends them takes them out.
type Trigger = Arc<Mutex<Option<&'static [u8]>>>;

pub(crate) struct Proxy {
    port: u16,
    trigger: Trigger,
    _listener: Task<()>,
}

impl Proxy {
    pub(crate) async fn start(rt: &impl Runtime, server_port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (port, trigger) = (listener.local_addr()?.port(), Trigger::default());
        let shared = Arc::clone(&trigger);
        let listener = rt.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, server_port, Arc::clone(&shared)));
            }
        });
        Ok(Self { port, trigger, _listener: listener })
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres", self.port)
    }

    /// The next request that contains `bytes` is the last that its connection forwards. It still gets its reply.
    pub(crate) fn fall_silent_after(&self, bytes: &'static [u8]) {
        *self.trigger.lock() = Some(bytes);
    }

    pub(crate) fn has_fallen_silent(&self) -> bool {
        self.trigger.lock().is_none()
    }
}

async fn forward(mut client: TcpStream, server_port: u16, trigger: Trigger) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", server_port)).await?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), server.split());
    let requests = async {
        let (mut buffer, mut is_silent) = (vec![0; 1 << 16], false);
        while let length @ 1.. = from_client.read(&mut buffer).await? {
            let request = &buffer[..length];
            if !is_silent {
                let is_sent = |bytes: &mut &[u8]| request.windows(bytes.len()).any(|w| w == *bytes);
                is_silent = trigger.lock().take_if(is_sent).is_some();
                to_server.write_all(request).await?;
            }
        }
        to_server.shutdown().await
    };
    try_join(requests, tokio::io::copy(&mut from_server, &mut to_client)).await.map(drop)
}
