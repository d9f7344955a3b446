//! Detects that a cluster has replaced a primary, or that a primary has moved.
//!
//! The `redis` crate keeps sending to a primary whose host has vanished, until TCP times out. The
//! replies of other shards make the connection look healthy meanwhile. Silence alone proves
//! nothing, because the shard may be slow, or the caller may have hedged. So an unanswered call
//! only leads to a check: has a primary that the connection knows left the cluster's list?
//!
//! A primary can also return under its host name at another IP address. But another address in the
//! list proves nothing either, because a server that has moved keeps listing its old one. So the
//! node then pings the primaries, and keeps a connection that reaches them all.

use std::collections::BTreeSet;
use std::time::Duration;

use mtaio::time::timeout;
use mtaio_runtime::{DynRuntime, Instant};
use redis::Value;
use redis::cluster_async::ClusterConnection;
use redis::cluster_routing::{MultipleNodeRoutingInfo, RoutingInfo};

/// The primaries that one connection may be using.
pub(crate) struct Primaries {
    /// Every primary that a check has listed.
    known: Listing,
    /// How many the latest check has listed.
    shards: usize,
    /// No check starts before this time.
    next_check: Instant,
}

/// The primaries that have slots, including failed ones that nobody has replaced.
pub(crate) type Listing = BTreeSet<Primary>;

/// Both fields hold the `Debug` text of a reply's values, since they are only compared.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Primary {
    /// The host and port that clients connect to.
    pub(crate) endpoint: String,
    /// Redis 7 and later add this if the host isn't an IP address.
    pub(crate) ip: Option<String>,
}

/// How a listing differs from the earlier ones.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// It has every known primary, and perhaps new ones.
    None,
    /// A known primary is missing.
    Left,
    /// A known primary has another IP address. The cluster has this many shards.
    Moved { shards: usize },
}

/// A check starts at most this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The time without checks after a reconnect that didn't help. A reconnect restarts the count of
/// unanswered calls, which needs this time to detect a connection that is dead altogether. The
/// value assumes the default call timeout of 2 s.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(4);
/// Each request for the list goes to a random server, which may be the silent one. The last
/// timeout is for a slow network.
const LIST_TIMEOUTS: [Duration; 3] =
    [Duration::from_millis(500), Duration::from_millis(500), Duration::from_secs(2)];
/// How long the primaries may take to reply to a ping.
const REACH_TIMEOUT: Duration = Duration::from_secs(2);

impl Primaries {
    pub(crate) const UNKNOWN: Self =
        Self { known: Listing::new(), shards: 0, next_check: Instant::ZERO };

    pub(crate) fn are_unknown(&self) -> bool {
        self.known.is_empty()
    }

    pub(crate) const fn shards(&self) -> usize {
        self.shards
    }

    /// Returns whether a check may start now, and if so, counts it as started.
    pub(crate) fn claim_check(&mut self, now: Instant) -> bool {
        let is_due = now >= self.next_check;
        if is_due {
            self.next_check = now + CHECK_INTERVAL;
        }
        is_due
    }

    pub(crate) fn pause_checks(&mut self, now: Instant) {
        self.next_check = now + PAUSE_AFTER_FAILURE;
    }

    /// Records the result of a check.
    pub(crate) fn update(&mut self, listed: Listing) -> Change {
        self.shards = endpoints(&listed).len();
        let change = if self.known.is_subset(&listed) {
            Change::None
        } else if endpoints(&self.known).is_subset(&endpoints(&listed)) {
            Change::Moved { shards: self.shards }
        } else {
            Change::Left
        };

        self.known.extend(listed);
        change
    }
}

fn endpoints(listing: &Listing) -> BTreeSet<&str> {
    listing.iter().map(|primary| primary.endpoint.as_str()).collect()
}

/// Asks the cluster for its primaries.
pub(crate) async fn list(rt: &DynRuntime, mut cluster: ClusterConnection) -> Option<Listing> {
    for limit in LIST_TIMEOUTS {
        if let Ok(primaries) = timeout(rt, limit, ask(&mut cluster)).await {
            return primaries;
        }
    }
    None
}

/// Every user may run this command, since the connection needs it too.
async fn ask(cluster: &mut ClusterConnection) -> Option<Listing> {
    let slots: Value = redis::cmd("CLUSTER").arg("SLOTS").query_async(cluster).await.ok()?;
    slots.as_sequence()?.iter().map(primary_of).collect()
}

/// A range is `[first slot, last slot, [host, port, id, details], replicas..]`. The host may be
/// nil, and older servers send no details.
fn primary_of(range: &Value) -> Option<Primary> {
    let fields = range.as_sequence()?.get(2)?.as_sequence()?;
    let endpoint = format!("{:?}", fields.get(..2)?);

    let mut details = fields.get(3).and_then(Value::as_map_iter).into_iter().flatten();
    let ip = details.find(|(name, _)| matches!(name, Value::BulkString(name) if name == b"ip"));
    Some(Primary { endpoint, ip: ip.map(|(_, ip)| format!("{ip:?}")) })
}

/// Returns whether `change` means that the connection has lost a primary.
pub(crate) async fn is_lost(rt: &DynRuntime, cluster: ClusterConnection, change: Change) -> bool {
    match change {
        Change::None => false,
        Change::Left => true,
        Change::Moved { shards } => check_reach(rt, cluster, shards).await.is_err(),
    }
}

/// Fails unless a connection reaches `shards` primaries. A connection that lacks a shard stalls
/// all of its calls whenever one is sent to that shard.
pub(crate) async fn check_reach(
    rt: &DynRuntime,
    mut cluster: ClusterConnection,
    shards: usize,
) -> Result<(), String> {
    // The reply omits the primaries that have no connection. An error reply still counts.
    let all = RoutingInfo::MultiNode((MultipleNodeRoutingInfo::AllMasters, None));
    match timeout(rt, REACH_TIMEOUT, cluster.route_command(redis::cmd("PING"), all)).await {
        Ok(Ok(Value::Map(replies))) if replies.len() >= shards => Ok(()),
        _ => Err(format!("the new connection didn't reach all {shards} primaries")),
    }
}
