//! A node's connection, and the tasks that check and replace it. [`Rules`] decides when they run.

use std::any::Any;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use mtaio::cache::NodeError;
use mtaio::callback::NoArgCallback;
use mtaio::time::timeout;
use mtaio_redis::__private::commands::{self, Frame};
use mtaio_runtime::{DynRuntime, Runtime, TaskName};
use parking_lot::Mutex;
use redis::cluster_async::ClusterConnection;
use redis::{RedisResult, Value};

use crate::convert::reply;
use crate::failure::{describe, explain};
use crate::primaries;
use crate::rules::{Call, Ending, Generation, Outcome, Rules};

/// Where a node gets the connection for each call.
pub(crate) struct Source<C> {
    /// Whether the connections are to a cluster.
    pub(crate) is_cluster: bool,
    rt: DynRuntime,
    connect: Box<dyn Fn() -> Connecting<C> + Send + Sync>,
    current: Mutex<Current<C>>,
}

struct Current<C> {
    /// Cloning or dropping a `C` runs user code, which the `Arc` keeps outside the lock.
    connection: Arc<C>,
    rules: Rules,
}

/// Fails with the description of the user's error.
type Connecting<C> = Pin<Box<dyn Future<Output = Result<C, String>> + Send>>;

const TASK: TaskName = TaskName::new("mtaio-redis-rs connection");
/// The timeout of a connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

impl<C: Clone + Send + Sync + 'static> Source<C> {
    /// Opens the first connection.
    pub(crate) async fn connect<R, F, Fut, E>(rt: &R, connect: F) -> Result<Arc<Self>, E>
    where
        R: Runtime,
        F: NoArgCallback<Future = Fut, Output = Result<C, E>> + Send + Sync + 'static,
        Fut: Future<Output = Result<C, E>> + Send + 'static,
    {
        let first = connect.clone().call().await?;
        let next = move || -> Connecting<C> {
            let connecting = connect.clone().call();
            Box::pin(async {
                match connecting.await {
                    Ok(connection) => Ok(connection),
                    failed => Err(describe::<Fut, C, E>(&failed)),
                }
            })
        };

        let is_cluster = as_cluster(&first).is_some();
        let current = Current { connection: Arc::new(first), rules: Rules::new(is_cluster) };
        let source = Arc::new(Self {
            is_cluster,
            rt: DynRuntime::new(rt),
            connect: Box::new(next),
            current: Mutex::new(current),
        });
        source.learn_primaries();
        Ok(source)
    }

    /// Returns the connection if it is a cluster connection.
    pub(crate) fn cluster(&self) -> Option<ClusterConnection> {
        as_cluster(&*self.current().0).cloned()
    }

    /// Sends a command with `send`, and waits up to `limit` for the reply.
    pub(crate) async fn call<Fut>(
        self: &Arc<Self>,
        limit: Duration,
        send: impl FnOnce(C) -> Fut,
    ) -> Result<Frame, NodeError>
    where
        Fut: Future<Output = RedisResult<Value>>,
    {
        let rt = &self.rt;
        let (connection, generation) = self.current();
        let sending = send(C::clone(&connection));

        // A dropped call also counts as unanswered.
        let call = Call { generation, began: rt.now(), timeout: limit, outcome: Outcome::Silence };
        let mut in_flight = InFlight { source: self, call };
        let sent = timeout(rt, limit, sending).await;

        // A connection to one server returns error replies as values, so an `Err` is its own. A
        // `ConnectionManager` whose login has failed repeats that error, and never connects again.
        let is_broken = !self.is_cluster && matches!(sent, Ok(Err(_)));
        let result = match sent {
            Ok(result) => reply(result, self.is_cluster),
            Err(elapsed) => Err(elapsed.into()),
        };
        in_flight.call.outcome = match &result {
            Err(error) if commands::is_from_replica(error) => Outcome::Replica,
            Err(error) if is_broken || !commands::is_reply(error) => Outcome::Silence,
            _ => Outcome::Reply,
        };
        result.map_err(|error| self.explain(error))
    }
}

impl<C: Send + Sync + 'static> Source<C> {
    fn current(&self) -> (Arc<C>, Generation) {
        let current = self.current.lock();
        (Arc::clone(&current.connection), current.rules.generation())
    }

    /// Adds the last reconnect's failure to the error of a call that got no reply.
    fn explain(&self, error: NodeError) -> NodeError {
        let failure = self.current.lock().rules.failure();
        match failure {
            Some(failure) if !commands::is_reply(&error) => explain(error, &failure),
            _ => error,
        }
    }

    fn record(self: &Arc<Self>, call: &Call) {
        let now = self.rt.now();
        let tasks = self.current.lock().rules.record_call(call, now);
        if tasks.check {
            self.spawn_check();
        }
        if tasks.reconnect {
            self.spawn_attempt();
        }
    }

    /// Starts the first check of a new connection, if that leads to a cluster.
    fn learn_primaries(self: &Arc<Self>) {
        let now = self.rt.now();
        let is_due = self.current.lock().rules.claim_check(now);
        if is_due {
            self.spawn_check();
        }
    }

    fn spawn_check(self: &Arc<Self>) {
        let (connection, generation) = self.current();
        if let Some(cluster) = as_cluster(&*connection).cloned() {
            self.rt.spawn_detached(TASK, Arc::clone(self).check(cluster, generation));
        }
    }

    /// Lists the cluster's primaries, and reconnects if the connection has lost one.
    async fn check(self: Arc<Self>, cluster: ClusterConnection, generation: Generation) {
        let Some(listed) = primaries::list(&self.rt, cluster.clone()).await else { return };
        let change = self.current.lock().rules.record_listing(generation, listed);
        if !primaries::is_lost(&self.rt, cluster, change).await {
            return;
        }

        let now = self.rt.now();
        let must_reconnect = self.current.lock().rules.record_lost_primary(generation, now);
        if must_reconnect {
            self.spawn_attempt();
        }
    }

    fn spawn_attempt(self: &Arc<Self>) {
        let attempt = Attempt { source: Arc::clone(self), result: None };
        self.rt.spawn_detached(TASK, attempt.run());
    }

    /// Opens a connection that is good enough to replace the current one.
    async fn open(&self) -> Result<C, String> {
        let connecting = timeout(&self.rt, CONNECT_TIMEOUT, (self.connect)());
        let connection = connecting.await.unwrap_or_else(|_elapsed| {
            Err(format!("`connect` exceeded the node's fixed limit of {CONNECT_TIMEOUT:?}"))
        })?;

        let shards = self.current.lock().rules.shards_to_reach();
        if let Some((cluster, shards)) = as_cluster(&connection).cloned().zip(shards) {
            primaries::check_reach(&self.rt, cluster, shards).await?;
        }
        Ok(connection)
    }

    fn replace(self: &Arc<Self>, connection: C) {
        let now = self.rt.now();
        let mut current = self.current.lock();
        let old = mem::replace(&mut current.connection, Arc::new(connection));
        current.rules.end_attempt(Ending::Replaced, now);
        drop(current);

        drop(old);
        self.learn_primaries();
    }

    fn keep_old_connection(&self, ending: Ending) {
        let now = self.rt.now();
        self.current.lock().rules.end_attempt(ending, now);
    }
}

/// Records a call when it ends or is dropped.
struct InFlight<'a, C: Send + Sync + 'static> {
    source: &'a Arc<Source<C>>,
    call: Call,
}

impl<C: Send + Sync + 'static> Drop for InFlight<'_, C> {
    fn drop(&mut self) {
        self.source.record(&self.call);
    }
}

/// An attempt to replace the connection. It ends even if `connect` panics or the task is dropped.
struct Attempt<C: Send + Sync + 'static> {
    source: Arc<Source<C>>,
    result: Option<Result<C, String>>,
}

impl<C: Send + Sync + 'static> Attempt<C> {
    async fn run(mut self) {
        self.result = Some(self.source.open().await);
    }
}

impl<C: Send + Sync + 'static> Drop for Attempt<C> {
    fn drop(&mut self) {
        match self.result.take() {
            Some(Ok(connection)) => self.source.replace(connection),
            Some(Err(failure)) => {
                self.source.keep_old_connection(Ending::Failed(failure.into()));
            }
            None => self.source.keep_old_connection(Ending::Abandoned),
        }
    }
}

fn as_cluster<C: 'static>(connection: &C) -> Option<&ClusterConnection> {
    (connection as &dyn Any).downcast_ref()
}
