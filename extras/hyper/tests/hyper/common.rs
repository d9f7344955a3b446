use std::net::SocketAddr;
use std::time::Duration;

use axum::routing::get;
use axum::{Extension, Router};
use futures_util::{AsyncRead, AsyncReadExt};
use http::{Request, Version};
use http_body_util::BodyExt;
use mtaio::{CancellationToken, RuntimeExt, Task};
use mtaio_hyper::{Client, DrainTimeout, Peer, Server, ServerBuilder};
use mtaio_runtime::Network;
use mtaio_sim::net::{Link, Net};
use mtaio_sim::{Explore, Sim};

pub(crate) const VERSIONS: [Version; 2] = [Version::HTTP_11, Version::HTTP_2];
pub(crate) const LINK: Link = Link::new().latency(millis(1)).jitter(millis(3));
pub(crate) const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: api\r\n\r\n";

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(crate) const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// `count` seeds, times `MTAIO_SIM_SEEDS`.
pub(crate) fn seeds(count: u64) -> std::ops::Range<u64> {
    0..count * std::env::var("MTAIO_SIM_SEEDS").map_or(1, |factor| factor.parse().unwrap())
}

/// Runs a scenario on a simulated network, once per seed.
pub(crate) fn simulate(count: u64, scenario: impl AsyncFn(Net) -> anyhow::Result<()>) {
    for seed in seeds(count) {
        let explore = Explore::new().allow_leaks().max_time(secs(3_600));
        let result = explore.run_seed(seed, async |rt: Sim| {
            let net = Net::new(&rt);
            net.set_all_links(LINK);
            scenario(net).await
        });
        let result = result.unwrap_or_else(|failure| panic!("{failure}"));
        result.unwrap_or_else(|error| panic!("seed {seed}: {error:?}"));
    }
}

/// Defines tests that run `async fn name(rt: impl Network) -> anyhow::Result<()>` on real sockets.
macro_rules! on_tokio_and_smol {
    ($(#[$attribute:meta])* $name:ident) => {
        mod $name {
            #[test]
            $(#[$attribute])*
            fn on_tokio() -> anyhow::Result<()> {
                mtaio_tokio::block_on(super::$name)?
            }

            #[test]
            $(#[$attribute])*
            fn on_smol() -> anyhow::Result<()> {
                mtaio_smol::block_on(super::$name)?
            }
        }
    };
}
pub(crate) use on_tokio_and_smol;

/// A server that runs until it is shut down or dropped.
pub(crate) struct Running {
    pub(crate) address: SocketAddr,
    stop: CancellationToken,
    task: Task<Result<(), DrainTimeout>>,
}

impl Running {
    pub(crate) fn start(rt: &impl Network, server: Server, router: Router) -> Self {
        let (address, stop) = (server.local_addr(), CancellationToken::new());
        Self { address, task: rt.spawn(server.serve(router, &stop)), stop }
    }

    /// Serves on port 80 of a simulated host.
    pub(crate) fn simulated(net: &Net, name: &str, builder: ServerBuilder, router: Router) -> Self {
        let host = net.host(name);
        Self::start(&host, builder.bind(&host, "0.0.0.0:80").unwrap(), router)
    }

    /// Serves on a free port of this machine, with timeouts that an overloaded machine doesn't reach.
    pub(crate) fn local(rt: &impl Network, builder: ServerBuilder, router: Router) -> Self {
        let builder = builder.header_timeout(secs(600)).drain_within(secs(600));
        Self::start(rt, builder.bind(rt, "127.0.0.1:0").unwrap(), router)
    }

    pub(crate) async fn shut_down(self) -> Result<(), DrainTimeout> {
        self.stop.cancel();
        self.task.await.unwrap()
    }
}

/// `/` returns `hello`, and `/peer` the client's address, which identifies the connection.
pub(crate) fn hello() -> Router {
    Router::new()
        .route("/", get(async || "hello"))
        .route("/peer", get(async |Extension(peer): Extension<Peer>| peer.to_string()))
}

pub(crate) fn request(version: Version, url: &str) -> Request<String> {
    Request::get(url).version(version).body(String::new()).unwrap()
}

/// Returns the body of a successful response.
pub(crate) async fn fetch(client: &Client, version: Version, url: &str) -> anyhow::Result<String> {
    let response = client.send(request(version, url)).await?;
    anyhow::ensure!(response.status() == 200, "status {}", response.status());
    Ok(String::from_utf8(response.collect().await?.to_bytes().into())?)
}

/// Reads up to and including `end`.
pub(crate) async fn read_until(stream: &mut (impl AsyncRead + Unpin), end: &str) -> String {
    let (mut text, mut byte) = (String::new(), [0]);
    while !text.ends_with(end) {
        stream.read_exact(&mut byte).await.unwrap_or_else(|error| panic!("{error} after {text:?}"));
        text.push(byte[0].into());
    }
    text
}

/// Waits until the peer closes or resets the connection, and returns the number of bytes before that.
pub(crate) async fn closed(mut stream: impl AsyncRead + Unpin) -> usize {
    let mut rest = Vec::new();
    let _ = stream.read_to_end(&mut rest).await;
    rest.len()
}
