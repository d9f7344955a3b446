//! Instances that share limits on the simulated Redis.

use std::sync::{Arc, Mutex};

use mtaio::RuntimeExt;
use mtaio::cache::{NodeError, NodeFuture};
use mtaio_redis::lease::RedisLeases;
use mtaio_redis::{Script, ScriptNode};
use mtaio_runtime::Runtime;
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Cancel, Explore, Faults, Schedule, Sim};
use mtaio_test::ms;
use smol::lock::Semaphore;

const FAULTS: Faults = Faults::new().spurious_polls(0.1).late_timers(ms(3));

fn limited() -> Explore {
    Explore::new().max_polls(100_000)
}

#[track_caller]
pub(crate) fn explore<F: Future<Output = ()>>(scenario: impl Fn(Sim) -> F) {
    explore_seeds(30, scenario);
}

/// Like [`explore`], with fewer seeds for a scenario that makes thousands of calls.
#[track_caller]
pub(crate) fn explore_seeds<F: Future<Output = ()>>(seeds: u64, scenario: impl Fn(Sim) -> F) {
    Sim::explore(limited().seeds(0..seeds), &scenario);
    Sim::explore(limited().seeds(0..seeds).schedule(Schedule::Pct(3)).faults(FAULTS), &scenario);
}

/// Like [`explore`], but also drops the "worker" task at each of its await points.
#[track_caller]
pub(crate) fn survive_cancellation<F: Future<Output = ()>>(scenario: impl Fn(Sim) -> F) {
    explore(&scenario);
    let cancel = Cancel::AtEveryAwait("worker");
    Sim::explore(limited().seeds(0..3).cancel(cancel), &scenario);
    Sim::explore(limited().seeds(0..3).cancel(cancel).faults(FAULTS), &scenario);
}

/// One instance's connection to the simulated Redis. Clones share it.
#[derive(Clone)]
pub(crate) struct Client {
    rt: Sim,
    pub(crate) redis: Redis,
    condition: Arc<Mutex<Condition>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Condition {
    #[default]
    Well,
    /// The server never replies.
    Silent,
    /// Calls fail immediately.
    Gone,
    /// The server runs scripts, but its replies are lost.
    Unheard,
    /// The user may not run scripts.
    Refused,
}

impl Client {
    pub(crate) fn new(rt: &Sim) -> Self {
        Self { rt: rt.clone(), redis: Redis::new(rt), condition: Arc::default() }
    }

    /// A client of the same server for another instance.
    pub(crate) fn another(&self) -> Self {
        Self { condition: Arc::default(), ..self.clone() }
    }

    pub(crate) fn leases(&self) -> RedisLeases {
        RedisLeases::new(self)
    }

    pub(crate) fn set(&self, condition: Condition) {
        *self.condition.lock().unwrap() = condition;
    }

    async fn travel(&self, is_reply: bool) -> Result<(), NodeError> {
        if self.rt.buggify(0.3) {
            self.rt.sleep(ms(self.rt.entropy() % 3)).await;
        } else {
            self.rt.yield_now().await;
        }
        let condition = *self.condition.lock().unwrap();
        match condition {
            Condition::Well => Ok(()),
            Condition::Unheard if !is_reply => Ok(()),
            Condition::Silent | Condition::Unheard => std::future::pending().await,
            Condition::Refused => Err(NodeError::refused("NOPERM no permission for 'evalsha'")),
            Condition::Gone => Err(NodeError::unavailable("it is gone")),
        }
    }
}

impl ScriptNode for Client {
    fn run_script<'a>(
        &'a self,
        script: &'a Script,
        key: &'a [u8],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<i64>> {
        Box::pin(async move {
            self.travel(false).await?;
            let command = [&[b"EVAL", script.text().as_bytes(), b"1", key], arguments].concat();
            let reply = self.redis.call(&command);
            self.travel(true).await?;
            let Reply::Array(numbers) = reply else { panic!("{reply:?}") };
            let number = |reply: &Reply| match reply {
                Reply::Integer(number) => *number,
                other => panic!("{other:?}"),
            };
            Ok(numbers.iter().map(number).collect())
        })
    }

    fn run_text_script<'a>(
        &'a self,
        _: &'a Script,
        _keys: &'a [&'a [u8]],
        _arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<Vec<u8>>> {
        unreachable!("limits and leases only run scripts that return numbers")
    }
}

/// A client whose replies arrive in order, and never within the first poll.
#[derive(Clone)]
pub(crate) struct Connection {
    client: Client,
    turn: Arc<Semaphore>,
}

impl Connection {
    pub(crate) fn new(client: &Client) -> Self {
        Self { client: client.clone(), turn: Arc::new(Semaphore::new(1)) }
    }
}

impl ScriptNode for Connection {
    fn run_script<'a>(
        &'a self,
        script: &'a Script,
        key: &'a [u8],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<i64>> {
        Box::pin(async move {
            let _turn = self.turn.acquire().await;
            let reply = self.client.run_script(script, key, arguments).await;
            smol::future::yield_now().await;
            reply
        })
    }

    fn run_text_script<'a>(
        &'a self,
        _: &'a Script,
        _keys: &'a [&'a [u8]],
        _arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<Vec<u8>>> {
        unreachable!("limits only run scripts that return numbers")
    }
}
