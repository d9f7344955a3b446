//! Runtimes with their connectors.

use std::io;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{AsyncRead, AsyncWrite};
use mtaio::cache::CacheNode;
use mtaio_redis::{Address, Endpoint, RedisBuilder, RedisNode};
use mtaio_runtime::{DynRuntime, Runtime, RuntimeExt};
use mtaio_smol::Smol;
use mtaio_test::redis::{IS_VALKEY, Server};
use mtaio_tokio::Tokio;
use tokio_util::compat::TokioAsyncReadCompatExt;

use super::ServerExt;

/// Much longer than any test takes.
const TOO_LONG: Duration = Duration::from_mins(5);
/// A timeout that even an overloaded machine does not reach.
pub const PATIENCE: Duration = Duration::from_mins(1);

/// A stream on any runtime.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

type Opening = BoxFuture<'static, io::Result<Box<dyn Stream>>>;

pub fn connect_by_tokio(to: Address) -> Opening {
    Box::pin(async move {
        let stream = tokio::net::TcpStream::connect((to.host(), to.port())).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream.compat()) as _)
    })
}

pub fn connect_by_smol(to: Address) -> Opening {
    Box::pin(async move {
        let stream = smol::net::TcpStream::connect((to.host(), to.port())).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream) as _)
    })
}

/// A builder for a node whose calls do not time out on an overloaded machine.
pub fn patient(endpoint: Endpoint) -> RedisBuilder {
    RedisNode::builder(endpoint).timeout(PATIENCE).connect_timeout(PATIENCE)
}

/// The environment of a scenario: a runtime and its connector.
#[derive(Clone, Debug)]
pub struct On {
    pub rt: DynRuntime,
    pub connect: fn(Address) -> Opening,
}

impl On {
    pub fn new(rt: &impl Runtime, connect: fn(Address) -> Opening) -> Self {
        Self { rt: DynRuntime::new(rt), connect }
    }

    pub fn build(&self, builder: RedisBuilder) -> RedisNode {
        builder.build(&self.rt, self.connect).expect("valid settings")
    }

    /// A [`patient`] node.
    pub fn node(&self, server: &Server) -> RedisNode {
        self.node_at(server.endpoint())
    }

    pub fn node_at(&self, endpoint: Endpoint) -> RedisNode {
        self.build(patient(endpoint))
    }

    /// Waits until calls succeed, as a server needs time to start.
    pub async fn until_reachable(&self, node: &impl CacheNode) {
        self.until("it is unreachable", async || node.ping().await.is_ok()).await;
    }

    /// Waits until `is_so` returns true.
    pub async fn until(&self, what: &str, mut is_so: impl AsyncFnMut() -> bool) {
        let end = self.rt.now() + PATIENCE;
        while !is_so().await {
            assert!(self.rt.now() < end, "timed out: {what}");
            self.rt.sleep(Duration::from_millis(10)).await;
        }
    }
}

pub fn on_tokio<F: Future<Output = ()>>(scenario: impl FnOnce(On) -> F) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("the runtime should start");
    let rt = Tokio::new(runtime.handle().clone()).expect("timers should be enabled");
    runtime.block_on(scenario(On::new(&rt, connect_by_tokio)));
}

/// Uses Valkey servers if available, so that each scenario runs against both Redis and Valkey.
pub fn on_smol<F: Future<Output = ()>>(scenario: impl FnOnce(On) -> F) {
    IS_VALKEY.set(true);
    smol::block_on(scenario(On::new(&Smol::global(), connect_by_smol)));
}

/// Fails the test if it hangs.
pub fn watched(name: &'static str, test: impl FnOnce() + Send + 'static) {
    let (done, is_done) = mpsc::channel();
    let thread = thread::spawn(move || {
        test();
        let _unwatched = done.send(());
    });
    match is_done.recv_timeout(TOO_LONG) {
        Err(mpsc::RecvTimeoutError::Timeout) => panic!("{name} hangs"),
        Ok(()) | Err(mpsc::RecvTimeoutError::Disconnected) => {
            if let Err(panic) = thread.join() {
                std::panic::resume_unwind(panic);
            }
        }
    }
}

/// Creates a test on tokio and one on smol for each scenario that needs a real server.
macro_rules! on_tokio_and_smol {
    ($($scenario:ident),+ $(,)?) => {
        $crate::common::hosts::on_tokio_and_smol!(tokio on_tokio: $($scenario)+);
        $crate::common::hosts::on_tokio_and_smol!(smol on_smol: $($scenario)+);
    };
    ($module:ident $run:ident: $($scenario:ident)+) => {
        mod $module {
            use $crate::common::hosts::{$run, watched};

            $(
                #[test]
                #[ignore = "needs redis-server"]
                fn $scenario() {
                    let name = concat!(stringify!($module), "::", stringify!($scenario));
                    watched(name, || $run(super::$scenario));
                }
            )+
        }
    };
}

pub(crate) use on_tokio_and_smol;
