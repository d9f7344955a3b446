//! An instance of a service that uses every component, on one pool.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use mtaio::RuntimeExt;
use mtaio::cache::{CacheNode, DistributedCache, Json, LayeredCache};
use mtaio::executor::CancellationToken;
use mtaio::lease::{Lease, Once};
use mtaio_http::server::IdempotencyLayer;
use mtaio_jobs::{Job, JobExt, JobQueue};
use mtaio_postgres::driver::Pool;
use mtaio_postgres::{PostgresJobs, PostgresNode};
use mtaio_tokio::Tokio;
use tower_layer::Layer;
use tower_service::Service;

use super::backoff;

/// The id of the job that [`Component::Wait`] waits for.
pub(super) const FINISHED_JOB: &str = "finished";

/// The node's size limit. The limits of jobs and their results are below 300 kB too.
const MAX_SIZE: usize = 100_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Component {
    Push,
    Workers,
    Wait,
    Lock,
    LeaderElection,
    Claim,
    Idempotency,
    Node,
    SharedCache,
    NearCache,
}

pub(super) struct Instance {
    rt: Tokio,
    pub(super) node: PostgresNode,
    queue: JobQueue<String>,
    lease: Lease,
    once: Once,
    shared: DistributedCache<u64, String>,
    layered: LayeredCache<u64, String>,
    /// The name of its queue, lease and namespace.
    name: String,
    /// The value that each component stores.
    value: String,
    /// The number of calls so far, which is the key of the next one.
    calls: Cell<u64>,
}

impl Instance {
    /// `timeout` replaces every default timeout that has a setting.
    pub(super) fn new(
        rt: &Tokio,
        pool: impl Pool + Clone,
        name: &str,
        value: &str,
        timeout: Option<Duration>,
    ) -> Result<Self> {
        let mut store = PostgresJobs::builder(pool.clone());
        let mut node = PostgresNode::builder(pool).max_size(MAX_SIZE);
        if let Some(timeout) = timeout {
            store = store.timeout(timeout);
            node = node.timeout(timeout);
        }
        let node = node.build(rt)?;

        let mut lease = Lease::builder(&node, name);
        let mut once = Once::builder(&node, name);
        let mut shared = DistributedCache::builder().node("postgres", node.clone()).namespace(name);
        if let Some(timeout) = timeout {
            lease = lease.timeout(timeout).ttl(timeout);
            once = once.timeout(timeout);
            shared = shared.node_timeout(timeout);
        }
        let shared = shared.codec(Json).build(rt)?;

        Ok(Self {
            rt: rt.clone(),
            node,
            queue: JobQueue::builder(name).build(rt, store.build(rt)?)?,
            lease: lease.build(rt)?,
            once: once.build(rt)?,
            layered: LayeredCache::builder(&shared).local_ttl(Duration::from_mins(1)).build()?,
            shared,
            name: name.to_owned(),
            value: value.to_owned(),
            calls: Cell::new(0),
        })
    }

    pub(super) async fn until_served(&self, component: Component) {
        let mut delays = backoff();
        while self.call(component).await.is_err() {
            self.rt.sleep(delays()).await;
        }
    }

    /// Uses a component once. Workers and leader election keep trying until they succeed.
    pub(super) async fn call(&self, component: Component) -> Result<()> {
        let Self { name, value, .. } = self;
        let key = self.calls.replace(self.calls.get() + 1);

        match component {
            Component::Push => drop(self.queue.push(value).await?),
            Component::Workers => {
                let workers = self.queue.run(1, async |job: Job<String>| job.set_result(value));
                workers.until_idle().await.into_result()?;
            }
            Component::Wait => {
                let status = self.queue.wait(FINISHED_JOB).await?;
                ensure!(status.result::<String>()?.is_some(), "the job should have a result");
            }
            Component::Lock => self.lease.run(async |_| ()).await?,
            Component::LeaderElection => {
                let stop = CancellationToken::new();
                self.lease.leading(&stop, |_: u64| ready(anyhow::Ok(())))().await?;
            }
            Component::Claim => {
                let claim = self.once.claim(&format!("{key} {value}")).await?;
                ensure!(claim.is_some(), "the id should be free");
            }
            Component::Idempotency => {
                // A new layer, so that a timeout on a busy machine doesn't use up its warning.
                let user = name.clone();
                let user = move |_: &_| Some(user.clone());
                let layer = IdempotencyLayer::new(&self.rt, self.node.clone(), user);
                let mut service = layer.layer(Respond(value.clone().into()));

                let request = Request::post("/payments").header("idempotency-key", key);
                let Ok(response) = service.call(request.body(Full::default())?).await;
                ensure!(response.status().is_success(), "status {}", response.status());
            }
            Component::Node => self.node.insert(name.as_bytes(), value.as_bytes(), None).await?,
            Component::SharedCache => {
                self.shared.get(&key).await?;
                self.shared.insert(&key, value).await?;
            }
            Component::NearCache => {
                let load = || ready(Ok::<_, Infallible>(Some(value.clone())));
                self.layered.get_or_load(&key, load).await?;
            }
        }
        Ok(())
    }
}

/// A handler that always responds with this body.
#[derive(Clone)]
struct Respond(Bytes);

impl Service<Request<Full<Bytes>>> for Respond {
    type Response = Response<Full<Bytes>>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<Full<Bytes>>) -> Self::Future {
        ready(Ok(Response::new(self.0.clone().into())))
    }
}
