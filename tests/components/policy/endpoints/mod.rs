//! Failover between endpoints.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a test may fail")]

mod budget;
mod choice;
mod failover;
mod growth;
mod handles;
mod health;
mod limits;
mod outages;
mod sampling;
mod waiting;

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::policy::{Endpoints, EndpointsBuilder, Policy, PolicyError, Retry};
use mtaio::{DynRuntime, Instant, Retryable, Runtime, RuntimeExt};
use mtaio_test::ms;

/// How a server responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// Succeeds after this many milliseconds.
    Up(u64),
    Hangs,
    Fails(Fault),
}

const UP: Mode = Mode::Up(0);
const DOWN: Mode = Mode::Fails(Fault::Down);

const fn throttles(millis: u64) -> Mode {
    Mode::Fails(Fault::Throttled(Some(ms(millis))))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{self:?}")]
enum Fault {
    Down,
    /// The connection was refused, so nothing was sent.
    Refused,
    Throttled(Option<Duration>),
    BadRequest,
}

impl Retryable for Fault {
    fn is_retryable(&self) -> bool {
        *self != Self::BadRequest
    }

    fn retry_after(&self) -> Option<Duration> {
        if let Self::Throttled(after) = self { *after } else { None }
    }

    fn is_outage(&self) -> bool {
        !matches!(self, Self::Throttled(_))
    }
}

type Calls = Policy<Fault>;
type Reply = Result<usize, PolicyError<Fault>>;

/// Numbered servers, and a log of their requests.
#[derive(Clone)]
struct Servers {
    rt: DynRuntime,
    modes: Arc<Mutex<Vec<Mode>>>,
    requests: Arc<Mutex<Vec<(usize, Instant)>>>,
}

impl Servers {
    fn new(rt: &impl Runtime, modes: &[Mode]) -> Self {
        let modes = Arc::new(Mutex::new(modes.to_vec()));
        Self { rt: DynRuntime::new(rt), modes, requests: Arc::default() }
    }

    fn set(&self, server: usize, mode: Mode) {
        self.modes.lock().unwrap()[server] = mode;
    }

    fn builder(&self) -> EndpointsBuilder<usize> {
        Endpoints::in_order(0..self.modes.lock().unwrap().len())
    }

    fn endpoints(&self) -> Endpoints<usize> {
        self.builder().build(&self.rt).unwrap()
    }

    async fn respond(&self, server: usize) -> Result<usize, Fault> {
        self.requests.lock().unwrap().push((server, self.rt.now()));
        let mode = self.modes.lock().unwrap()[server];
        match mode {
            Mode::Up(0) => {}
            Mode::Up(millis) => self.rt.sleep(ms(millis)).await,
            Mode::Hangs => pending().await,
            Mode::Fails(fault) => return Err(fault),
        }
        Ok(server)
    }

    async fn call(&self, endpoints: &Endpoints<usize>, policy: &Calls) -> Reply {
        endpoints.run(policy, async |server, _attempt| self.respond(*server).await).await
    }

    async fn call_once(&self, endpoints: &Endpoints<usize>, policy: &Calls) -> Reply {
        endpoints.run_once(policy, async |server, _attempt| self.respond(*server).await).await
    }

    /// Takes the requests so far, each with its time in milliseconds.
    fn log(&self) -> Vec<(usize, u128)> {
        let mut requests = self.requests.lock().unwrap();
        requests.drain(..).map(|(server, at)| (server, (at - Instant::ZERO).as_millis())).collect()
    }

    /// Takes the servers of the requests so far.
    fn asked(&self) -> Vec<usize> {
        self.log().into_iter().map(|(server, _)| server).collect()
    }
}

/// Four attempts of 1 s each, with a backoff of 100 ms.
fn retrying(rt: &impl Runtime) -> Calls {
    let retry = Retry::constant(ms(100)).max_attempts(4).only_retryable().build().unwrap();
    Policy::builder(rt).retry(retry).timeout(ms(1_000)).build().unwrap()
}

fn failures(endpoints: &Endpoints<usize>) -> Vec<u64> {
    endpoints.stats().endpoints.iter().map(|endpoint| endpoint.failures).collect()
}
