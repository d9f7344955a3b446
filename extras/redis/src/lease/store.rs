use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mtaio::__private::{EvictionReport, LeaseWarning};
use mtaio::cache::{NodeError, NodeFuture};
use mtaio::lease::{LeaseAction, LeaseReply, LeaseRequest, LeaseStore};

use crate::client::node::RedisNode;
use crate::eviction::{self, eviction_risk};
use crate::log;
use crate::protocol::script::{Script, ScriptNode};

const HOLD: Script =
    Script::new(include_str!("hold.lua"), "b666a33a63f17236561c5cddc01a5888f523db9d");

/// A [`LeaseStore`] on any [`ScriptNode`], such as a `RedisRsNode` for Redis Cluster. A [`RedisNode`] needs no wrapper.
///
/// # Examples
///
/// ```
/// use mtaio::lease::Lease;
/// use mtaio_redis::lease::RedisLeases;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let net = mtaio_sim::net::Net::new(&rt);
/// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
/// # let rt = net.host("api");
/// # let cluster = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
/// let store = RedisLeases::new(&cluster);
/// let held = Lease::builder(&store, "invoices").build(&rt)?.acquire().await?;
///
/// // Another instance can't take the lease while it is held.
/// let standby = Lease::builder(&store, "invoices").build(&rt)?;
/// assert!(standby.try_acquire().await?.is_none());
/// held.release().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone)]
pub struct RedisLeases(Arc<dyn ScriptNode>);

impl RedisLeases {
    /// Creates a store that runs its scripts on `node`.
    pub fn new<N: ScriptNode + Clone>(node: &N) -> Self {
        Self(Arc::new(node.clone()))
    }
}

impl fmt::Debug for RedisLeases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisLeases").finish_non_exhaustive()
    }
}

impl LeaseStore for RedisLeases {
    fn hold<'a>(&'a self, request: LeaseRequest<'a>) -> NodeFuture<'a, LeaseReply> {
        Box::pin(hold(&*self.0, request))
    }

    fn eviction_risk<'a>(&'a self, key: &'a str) -> NodeFuture<'a, EvictionReport> {
        Box::pin(eviction_risk(&*self.0, key.as_bytes()))
    }

    fn warn(&self, key: &str, warning: LeaseWarning<'_>) {
        warn(key, warning);
    }
}

impl LeaseStore for RedisNode {
    fn hold<'a>(&'a self, request: LeaseRequest<'a>) -> NodeFuture<'a, LeaseReply> {
        Box::pin(hold(self, request))
    }

    fn eviction_risk<'a>(&'a self, key: &'a str) -> NodeFuture<'a, EvictionReport> {
        Box::pin(eviction_risk(self, key.as_bytes()))
    }

    fn warn(&self, key: &str, warning: LeaseWarning<'_>) {
        warn(key, warning);
    }
}

async fn hold(node: &dyn ScriptNode, request: LeaseRequest<'_>) -> Result<LeaseReply, NodeError> {
    let LeaseRequest { key, holder, action, retention, .. } = request;
    let (fence, ttl, queue_for) = match action {
        LeaseAction::Acquire { ttl, queue_for } => (0, ttl, queue_for),
        LeaseAction::Renew { fence, ttl } => (fence, ttl, Duration::ZERO),
        LeaseAction::Release { fence } => (fence, Duration::ZERO, Duration::ZERO),
        LeaseAction::Withdraw => (0, Duration::ZERO, Duration::ZERO),
    };
    let numbers = [fence.into(), ttl.as_millis(), retention.as_millis(), queue_for.as_millis()];
    let [fence, ttl, retention, queue_for] = numbers.map(|number| number.to_string());
    let arguments = [holder, &fence, &ttl, &retention, &queue_for].map(str::as_bytes);
    let reply = node.run_script(&HOLD, key.as_bytes(), &arguments).await?;
    let [fence, left] = reply[..] else {
        return Err(NodeError::protocol(format!(
            "a script returned {} numbers, expected 2",
            reply.len()
        )));
    };
    Ok(match [fence, left].map(|number| u64::try_from(number).unwrap_or_default()) {
        [0, left] => LeaseReply::Taken(Duration::from_millis(left)),
        [fence, _] => LeaseReply::Held(fence),
    })
}

fn warn(key: &str, warning: LeaseWarning<'_>) {
    match warning {
        LeaseWarning::Lost => log::lease_lost(key),
        LeaseWarning::Unavailable(error) => log::lease_unavailable(key, error),
        LeaseWarning::Eviction(risk) => {
            // The id of a claim follows the `|`, and may be a secret.
            eviction::warn(key.split_once('|').map_or(key, |(key, _id)| key), risk);
        }
    }
}
