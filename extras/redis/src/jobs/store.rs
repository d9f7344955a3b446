use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join;
use mtaio::ConfigError;
use mtaio::cache::NodeError;
use mtaio_jobs::store::{
    Command, Counts, DeadJob, Detail, Ended, Filter, GroupQuery, GroupStatus, Hold, JobRecord,
    JobStore, NewJob, Pushed, QueueInfo, RecordPage, StoreError, StoreFuture, Taken, Update,
};

use super::queue::{Queue, Queues};
use super::reply::{Reply, store_error};
use super::script::{Call, JOBS};
use crate::eviction::{MAY_EVICT, Purpose, is_fragile};
use crate::log;
use crate::protocol::script::ScriptNode;

/// Keeps jobs on Redis or Valkey, for any number of instances. Clones refer to the same store.
///
/// One store can hold several queues. Each call takes one round trip, concurrent pushes share a round trip, and a
/// worker that finishes a job gets the next one with the same call. If an instance dies, others take over its jobs when
/// their [lease](mtaio_jobs::JobQueueBuilder::lease) expires.
///
/// Leases and due times follow the server's clock, including the time of
/// [`Push::at`](mtaio_jobs::Push::at). An instance's own clock matters in two cases. Its schedules
/// follow that clock. And if it pushes with `at` to a queue with
/// [`expire_after`](mtaio_jobs::JobQueueBuilder::expire_after), the job expires earlier by as much
/// as that clock is ahead. See [Job operations: Wrong clocks].
///
/// An instance can't take a job that is larger than its node's `max_size`, so use the same value on all instances.
///
/// How soon an idle worker notices a job from another instance depends on the client:
///
/// | store | idle workers | delay, by default |
/// | --- | --- | --- |
/// | `RedisJobs` on a `RedisNode` | are woken through Pub/Sub, and poll in case a wakeup is lost | none, or up to 5 s after a lost wakeup |
/// | the same, while `PUBLISH` or `SUBSCRIBE` is refused or the subscription is down | poll | up to 100 ms |
/// | `RedisJobs` on a `RedisRsNode` or another client | poll, less often the longer the queue is idle | up to 100 ms after activity, growing to 1 s |
///
/// # Server
///
/// Durability depends on the server's configuration: enable the append-only file and disable eviction.
/// With the `tracing` feature, the store warns once if the server has no such file and no replica.
/// [Job operations: Server settings] lists all settings.
///
/// # Latency
///
/// With a [`RedisNode`](crate::RedisNode), a push wakes idle workers in all instances immediately. The node opens one more
/// connection for that, which all its queues share. With other nodes, or without permission for `PUBLISH` and `SUBSCRIBE`, idle
/// workers [poll](Self::with_max_poll_interval) for jobs from other processes. Busy workers check whenever a job ends.
///
/// # Examples
///
/// ```
/// use mtaio_jobs::JobQueue;
/// use mtaio_redis::jobs::RedisJobs;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let net = mtaio_sim::net::Net::new(&rt);
/// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
/// # let rt = net.host("api");
/// # let node = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
/// # let other_node = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
/// let invoices = JobQueue::<u32>::builder("invoices").build(&rt, RedisJobs::new(&node))?;
/// invoices.push(&17).await?;
///
/// // In another instance:
/// let invoices = JobQueue::<u32>::builder("invoices").build(&rt, RedisJobs::new(&other_node))?;
/// assert_eq!(invoices.counts().await?.waiting, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
///
/// [Job operations: Server settings]: ../../mtaio/guide/jobs_operations/index.html#server-settings
/// [Job operations: Wrong clocks]: ../../mtaio/guide/jobs_operations/index.html#wrong-clocks
#[doc(alias = "job queue")]
#[doc(alias = "task queue")]
#[doc(alias = "background jobs")]
#[derive(Clone)]
pub struct RedisJobs {
    pub(super) node: Arc<dyn ScriptNode>,
    prefix: Arc<str>,
    pub(super) max_poll_interval: Option<Duration>,
    pub(super) queues: Arc<Queues>,
    /// Whether the store has logged that a crash of its server loses jobs.
    has_warned: Arc<AtomicBool>,
}

impl RedisJobs {
    /// Creates a store on the server or cluster of `node`. This doesn't contact the server.
    pub fn new<N: ScriptNode + Clone>(node: &N) -> Self {
        let node = Arc::new(node.clone());
        Self {
            node,
            prefix: "".into(),
            max_poll_interval: None,
            queues: Arc::default(),
            has_warned: Arc::default(),
        }
    }

    /// Sets the prefix of all keys on the server, such as `billing:` for a user who can only access keys with that
    /// prefix. `{`, `}` and `%` are percent-encoded. Default: empty.
    #[must_use]
    pub fn with_prefix(self, prefix: &str) -> Self {
        Self { prefix: prefix.into(), queues: Arc::default(), ..self }
    }

    /// Sets how long idle workers go without polling for jobs from other processes, at most.
    ///
    /// | Node | Idle workers poll | Default |
    /// | --- | --- | --- |
    /// | a [`RedisNode`](crate::RedisNode) | at this interval, in case a wakeup was lost or never sent | 5 s |
    /// | a `RedisNode` while wakeups are refused or disconnected | every 50 to 100 ms, unless this is shorter | |
    /// | any other | every 50 to 100 ms after a change, then less and less often, up to this interval | 1 s |
    ///
    /// One call polls for all queues of a store and its clones. On a cluster, each queue needs its own call.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] unless the interval is between 1 ms and 10 s.
    pub fn with_max_poll_interval(self, interval: Duration) -> Result<Self, ConfigError> {
        if !(Duration::from_millis(1)..=Duration::from_secs(10)).contains(&interval) {
            let value = format!("{interval:?}");
            return Err(ConfigError::new("max_poll_interval", value, "1 ms to 10 s"));
        }
        Ok(Self { max_poll_interval: Some(interval), ..self })
    }

    pub(super) fn queue(&self, info: &QueueInfo) -> Arc<Queue> {
        self.queues.get(&self.prefix, info.name())
    }

    pub(super) async fn call(&self, info: &QueueInfo, call: &Call) -> Result<Reply, StoreError> {
        self.run(&self.queue(info), info, call, Purpose::Other).await.map_err(store_error)
    }

    pub(super) async fn run(
        &self,
        queue: &Queue,
        info: &QueueInfo,
        call: &Call,
        purpose: Purpose,
    ) -> Result<Reply, NodeError> {
        let keys = queue.keys.each_ref().map(String::as_bytes);
        let arguments = call.arguments();
        let check = queue.eviction.check(info.rt(), purpose, || {
            let node = Arc::clone(&self.node);
            let key = queue.keys[0].clone();
            let has_warned = Arc::clone(&self.has_warned);
            async move {
                let reply = node.run_script(&MAY_EVICT, key.as_bytes(), &[]).await?;
                if is_fragile(&reply) && !has_warned.swap(true, Ordering::Relaxed) {
                    log::server_not_durable(&key);
                }
                Ok(reply)
            }
        });
        let (strings, ()) = join(self.node.run_text_script(&JOBS, &keys, &arguments), check).await;
        let reply = Reply::new(strings?, queue.eviction.status());
        let reply = reply.map_err(|error| NodeError::protocol(error.to_string()))?;
        queue.wakeups.set_muted(reply.is_muted);
        if reply.wakes {
            queue.wakeups.announce(reply.version);
        }
        Ok(reply)
    }
}

impl JobStore for RedisJobs {
    fn storage_location(&self) -> Option<String> {
        Some("Redis".to_owned())
    }

    fn push<'a>(&'a self, queue: &'a QueueInfo, job: NewJob) -> StoreFuture<'a, Pushed> {
        Box::pin(self.push_job(queue, job))
    }

    fn take<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ended: Vec<Ended>,
        most: usize,
    ) -> StoreFuture<'a, Taken> {
        Box::pin(self.take_jobs(queue, ended, most))
    }

    fn wait<'a>(
        &'a self,
        queue: &'a QueueInfo,
        since: u64,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(self.wait_for_change(queue, since))
    }

    fn dead<'a>(
        &'a self,
        queue: &'a QueueInfo,
        after: u64,
        most: usize,
    ) -> StoreFuture<'a, Vec<DeadJob>> {
        Box::pin(self.dead_jobs(queue, after, most))
    }

    fn retry<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        Box::pin(async move { self.change_jobs(queue, "retry", &[], &ids).await })
    }

    fn remove<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        Box::pin(async move { self.change_jobs(queue, "remove", &[], &ids).await })
    }

    fn counts<'a>(&'a self, queue: &'a QueueInfo) -> StoreFuture<'a, Counts> {
        Box::pin(async move { self.call(queue, &Call::new("counts", queue)).await?.counts() })
    }

    fn push_all<'a>(
        &'a self,
        queue: &'a QueueInfo,
        jobs: Vec<NewJob>,
    ) -> StoreFuture<'a, Vec<Result<Pushed, StoreError>>> {
        Box::pin(async move { self.push_jobs(queue, &jobs).await })
    }

    fn update<'a>(
        &'a self,
        queue: &'a QueueInfo,
        updates: Vec<Update>,
    ) -> StoreFuture<'a, Vec<Hold>> {
        Box::pin(async move { self.update_attempts(queue, &updates).await })
    }

    fn find<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
        Box::pin(async move { self.find_jobs(queue, &ids, detail).await })
    }

    fn find_durable<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
        self.find(queue, ids, detail)
    }

    fn queue_names<'a>(&'a self, _: &'a QueueInfo, _: usize) -> StoreFuture<'a, Vec<String>> {
        // Finding them would take a scan of all keys.
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    fn list<'a>(
        &'a self,
        queue: &'a QueueInfo,
        filter: Filter,
        after: Option<String>,
        limit: usize,
    ) -> StoreFuture<'a, RecordPage> {
        Box::pin(self.list_jobs(queue, filter, after, limit))
    }

    fn control<'a>(&'a self, queue: &'a QueueInfo, command: Command) -> StoreFuture<'a, usize> {
        Box::pin(self.execute(queue, command))
    }

    fn groups<'a>(
        &'a self,
        queue: &'a QueueInfo,
        query: GroupQuery,
    ) -> StoreFuture<'a, Vec<GroupStatus>> {
        Box::pin(self.find_groups(queue, query))
    }
}

impl fmt::Debug for RedisJobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisJobs").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}
