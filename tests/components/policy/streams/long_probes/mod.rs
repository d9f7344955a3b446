//! `probe_streams_for`: an endpoint that keeps breaking its streams stays ejected.

mod rules;
mod sweep;

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use mtaio::policy::{Endpoints, EndpointsBuilder, Hedge, Policy, Retry, UnlessPermanent};
use mtaio::time::timeout;
use mtaio::{GiveUp, Instant, Runtime, RuntimeExt, Task};
use mtaio_sim::{Explore, Sim};

/// All times are in seconds.
const LIMIT: u64 = 150;
const FOREVER: u64 = 1_000_000;

/// How long a client waits for the first item.
const PATIENCE: u64 = 30;

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// What an endpoint does with a call.
#[derive(Clone, Copy, Debug)]
enum Reply {
    /// The stream ends this long after its first item.
    Ends(u64),
    Breaks(u64),
    Refuses,
    /// A permanent error.
    Rejects,
    Hangs,
}

/// Chooses the reply, given the endpoint and the time.
type Plan = Arc<dyn Fn(usize, u64) -> Reply + Send + Sync>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Call {
    at: u64,
    /// `None` until the first item.
    endpoint: Option<usize>,
    is_broken: bool,
}

struct World {
    rt: Sim,
    endpoints: Endpoints<usize>,
    policy: Policy<anyhow::Error>,
    plan: Plan,
    /// The time to each stream's first item.
    latency: u64,
    calls: Arc<Mutex<Vec<Call>>>,
    clients: Vec<Task<Option<()>>>,
}

fn two() -> EndpointsBuilder<usize> {
    Endpoints::in_order([0, 1]).probe_streams_for(seconds(LIMIT))
}

/// Streams that are still open at the end are left over.
fn simulate<F: Future>(scenario: impl FnOnce(Sim) -> F) -> F::Output {
    let outcome = Explore::new().allow_leaks().run_seed(0, scenario);
    outcome.unwrap_or_else(|failure| panic!("{failure}"))
}

impl World {
    fn new(
        rt: &Sim,
        endpoints: EndpointsBuilder<usize>,
        plan: impl Fn(usize, u64) -> Reply + Send + Sync + 'static,
    ) -> Self {
        Self {
            rt: rt.clone(),
            endpoints: endpoints.build(rt).unwrap(),
            policy: Policy::builder(rt).retry(retry()).build().unwrap(),
            plan: Arc::new(plan),
            latency: 0,
            calls: Arc::default(),
            clients: Vec::new(),
        }
    }

    fn hedge(&mut self) {
        let hedge = Hedge::after(seconds(2)).unwrap();
        self.policy = Policy::builder(&self.rt).retry(retry()).hedge(hedge).build().unwrap();
    }

    fn now(&self) -> u64 {
        (self.rt.now() - Instant::ZERO).as_secs()
    }

    /// Starts a client, which disconnects once it has read for `reads_for`.
    fn call(&mut self, reads_for: u64) {
        let at = self.now();
        let calls = Arc::clone(&self.calls);
        let number = self.clients.len();
        calls.lock().unwrap().push(Call { at, endpoint: None, is_broken: false });

        let rt = self.rt.clone();
        let (endpoints, policy) = (self.endpoints.clone(), self.policy.clone());
        let (plan, latency) = (Arc::clone(&self.plan), self.latency);
        self.clients.push(self.rt.spawn(async move {
            let opening = endpoints.run_stream(&policy, |endpoint: Arc<usize>, _| {
                open(rt.clone(), *endpoint, latency, plan(*endpoint, at))
            });
            let mut reply = timeout(&rt, seconds(PATIENCE), opening).await.ok()?.ok()?;
            let endpoint = reply.try_next().await.ok()?;
            calls.lock().unwrap()[number].endpoint = endpoint;

            let end = timeout(&rt, seconds(reads_for), reply.next()).await.ok()?;
            calls.lock().unwrap()[number].is_broken = end.is_some();
            Some(())
        }));
    }

    /// Makes a call in each `period`.
    async fn run_until(&mut self, end: u64, period: u64) {
        while self.now() < end {
            self.call(FOREVER);
            self.rt.sleep(seconds(period)).await;
        }
    }

    fn calls(&self) -> Vec<Call> {
        self.calls.lock().unwrap().clone()
    }

    fn broken(&self) -> usize {
        self.calls().iter().filter(|call| call.is_broken).count()
    }

    fn broken_share(&self) -> f64 {
        self.broken() as f64 / self.calls().len() as f64
    }

    /// How often the first endpoint has been ejected.
    fn ejections(&self) -> u64 {
        self.endpoints.stats().endpoints[0].ejections
    }

    /// The times of the calls that `endpoint` has served.
    fn served_by(&self, endpoint: usize) -> Vec<u64> {
        let served = self.calls().into_iter().filter(|call| call.endpoint == Some(endpoint));
        served.map(|call| call.at).collect()
    }
}

fn retry() -> Retry<UnlessPermanent> {
    Retry::builder().unless_permanent().build().unwrap()
}

async fn open(
    rt: Sim,
    endpoint: usize,
    latency: u64,
    reply: Reply,
) -> anyhow::Result<BoxStream<'static, anyhow::Result<usize>>> {
    let (length, error) = match reply {
        Reply::Ends(length) => (length, None),
        Reply::Breaks(length) => (length, Some(Err(anyhow::anyhow!("connection reset")))),
        Reply::Refuses => anyhow::bail!("connection refused"),
        Reply::Rejects => anyhow::bail!(GiveUp::new("bad request")),
        Reply::Hangs => pending().await,
    };
    rt.sleep(seconds(latency)).await;

    // Streams end between two calls, so that the two never race.
    let end = stream::once(rt.sleep(seconds(length) + Duration::from_millis(100)));
    let end = end.map(|()| None).chain(stream::iter([error])).filter_map(async |item| item);
    Ok(stream::iter([Ok(endpoint)]).chain(end).boxed())
}
