//! A server in memory, and the orders in which the simulator runs a scenario.

use std::future::pending;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::Full;
use mtaio::RuntimeExt;
use mtaio::policy::PolicySettings;
use mtaio_http::ClientLayer;
use mtaio_sim::{Cancel, Explore, Faults, Schedule, Sim};
use tower_service::Service;

pub type Body = Full<Bytes>;

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub fn request(method: Method, uri: &str) -> Request<Body> {
    Request::builder().method(method).uri(uri).body("content".into()).unwrap()
}

pub fn get() -> Request<Body> {
    request(Method::GET, "http://a.test/")
}

/// Changes the default settings of a layer.
pub fn with(layer: ClientLayer, change: fn(&mut PolicySettings)) -> ClientLayer {
    let mut settings = PolicySettings::default();
    change(&mut settings);
    layer.apply(&settings).unwrap();
    layer
}

/// Runs the scenario in many orders, with faults, and with its task `worker` dropped at every await.
#[track_caller]
pub fn survives<F: Future<Output = ()>>(scenario: impl Fn(Sim) -> F) {
    const FAULTS: Faults = Faults::new().spurious_polls(0.1).late_timers(ms(3));
    let limited = || Explore::new().max_polls(50_000);
    let cancel = Cancel::AtEveryAwait("worker");
    for explore in [
        limited().seeds(0..20).schedule(Schedule::Pct(3)).faults(FAULTS),
        limited().seeds(0..4).cancel(cancel),
        limited().seeds(0..4).schedule(Schedule::Pct(2)).cancel(cancel).faults(FAULTS),
    ] {
        Sim::explore(explore, &scenario);
    }
}

/// The reaction of the server to a request.
#[derive(Clone, Debug)]
pub enum Reply {
    /// A status, and header fields.
    Status(u16, Vec<(&'static str, String)>),
    /// The connection breaks.
    Breaks,
    /// There is never a response.
    Hangs,
}

impl From<u16> for Reply {
    fn from(status: u16) -> Self {
        Self::Status(status, Vec::new())
    }
}

/// Replies in the given order after 1 ms each, and then with 200. Keeps the requests.
pub struct Server {
    shared: Arc<Shared>,
    is_ready: bool,
}

struct Shared {
    rt: Sim,
    replies: Vec<Reply>,
    requests: Mutex<Vec<Request<Body>>>,
}

impl Server {
    pub fn new(rt: &Sim, replies: &[Reply]) -> Self {
        let (rt, replies) = (rt.clone(), replies.to_vec());
        Self {
            shared: Arc::new(Shared { rt, replies, requests: Mutex::default() }),
            is_ready: false,
        }
    }

    /// The requests that were sent.
    pub fn requests(&self) -> Vec<Request<Body>> {
        self.shared.requests.lock().unwrap().clone()
    }
}

/// A clone is not ready, as it is with tower's own services.
impl Clone for Server {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), is_ready: false }
    }
}

impl Service<Request<Body>> for Server {
    type Response = Response<Body>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Response<Body>>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_ready = true;
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        assert!(std::mem::take(&mut self.is_ready), "`call` without `poll_ready`");
        let Shared { rt, replies, requests } = &*self.shared;
        let mut requests = requests.lock().unwrap();
        let reply = replies.get(requests.len()).cloned().unwrap_or(Reply::from(200));
        requests.push(request);
        let pause = rt.sleep(ms(1));
        Box::pin(async move {
            pause.await;
            match reply {
                Reply::Status(status, headers) => {
                    let response = Response::builder().status(status);
                    let response = headers
                        .into_iter()
                        .fold(response, |response, (name, value)| response.header(name, value));
                    Ok(response.body(Body::from(format!("status {status}"))).unwrap())
                }
                Reply::Breaks => Err(io::ErrorKind::ConnectionReset.into()),
                Reply::Hangs => pending().await,
            }
        })
    }
}
