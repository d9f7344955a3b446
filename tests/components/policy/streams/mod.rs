//! Calls that return a stream.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a test may fail")]

mod attempts;
mod consumers;
mod health;
mod limits;
mod long;
mod long_probes;
mod pauses;

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::stream::{self, BoxStream, StreamExt};
use mtaio::policy::{Always, Endpoints, Policy, PolicyError, PolicyStream, Retry};
use mtaio::{DynRuntime, Runtime, RuntimeExt};
use mtaio_test::{Census, ms};

use self::Step::{Fail, Hang, Item, Panic, Wait};

/// What a source does next. It ends after its last step.
#[derive(Clone, Copy)]
enum Step {
    Item(u32),
    /// Waits for this many milliseconds.
    Wait(u64),
    Fail,
    Hang,
    Panic,
}

type Script = &'static [Step];

const WHOLE: Script = &[Item(1), Item(2), Item(3)];
const BREAKS: Script = &[Item(1), Item(2), Item(3), Fail, Item(4)];
const STALLS: Script = &[Item(1), Hang];

type Error = PolicyError<&'static str>;
type Reply = PolicyStream<'static, u32, &'static str>;
type Streams = Policy<&'static str>;

const BROKEN: Error = PolicyError::Failed("broken");

/// Opens sources, and counts them.
#[derive(Clone)]
struct Server {
    rt: DynRuntime,
    open: Census,
    requests: Arc<AtomicUsize>,
}

impl Server {
    fn new(rt: &impl Runtime) -> Self {
        Self { rt: DynRuntime::new(rt), open: Census::default(), requests: Arc::default() }
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }

    fn source(&self, script: Script) -> BoxStream<'static, Result<u32, &'static str>> {
        self.requests.fetch_add(1, Ordering::SeqCst);
        let (rt, alive) = (self.rt.clone(), self.open.enter());
        let items = stream::iter(script.to_vec()).filter_map(move |step| {
            let (rt, _alive) = (rt.clone(), &alive);
            async move {
                match step {
                    Item(item) => return Some(Ok(item)),
                    Fail => return Some(Err("broken")),
                    Wait(millis) => rt.sleep(ms(millis)).await,
                    Hang => pending().await,
                    Panic => panic!("the source panicked"),
                }
                None
            }
        });
        items.boxed()
    }

    /// Makes a call whose requests follow `scripts` in turn, and repeat the last one.
    async fn call(&self, policy: &Streams, scripts: &[Script]) -> Result<Reply, Error> {
        let first = self.requests();
        let script = || scripts[(self.requests() - first).min(scripts.len() - 1)];
        policy.run_stream(async |_| Ok(self.source(script()))).await
    }

    /// Makes a call in which each endpoint follows its own script.
    async fn call_at(
        &self,
        endpoints: &Endpoints<usize>,
        policy: &Streams,
        scripts: &[Script],
    ) -> Result<Reply, Error> {
        endpoints.run_stream(policy, async |index, _| Ok(self.source(scripts[*index]))).await
    }
}

fn retry() -> Retry<Always> {
    Retry::constant(ms(10)).max_attempts(4).any_error().build().unwrap()
}

/// Reads a reply to its end without dropping it, and returns its items and its error.
async fn read(reply: &mut Reply) -> (Vec<u32>, Option<Error>) {
    let (mut items, mut error) = (Vec::new(), None);
    while let Some(next) = reply.next().await {
        assert_eq!(error, None, "the stream went on after its error");
        match next {
            Ok(item) => items.push(item),
            Err(new) => error = Some(new),
        }
    }
    assert_eq!(reply.next().await, None);
    (items, error)
}
