use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Runtime, RuntimeExt};

use super::cache_node::{CacheNode, NodeWrite, pass_calls};
use super::error::{NodeError, NodeFuture};
use super::eviction::EvictionReport;
use crate::config::{ConfigError, MAX_DURATION, check};
use crate::macros::{clone_fields, debug_shows};
use crate::sync::lock;
use crate::time::random_up_to;

/// A node for tests that injects faults into the calls of another node.
///
/// [`NodeFaults`] sets the probabilities of random faults. The randomness comes from the runtime, so a simulation with
/// the same seed reproduces them. [`set_link`](Self::set_link) cuts and restores the connection manually.
///
/// Clones are handles to the same node.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio::cache::{CacheNode, FaultNode, Link, MemoryNode, NodeFaults};
/// use mtaio::time::timeout;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let second = Duration::from_secs(1);
/// let faults = NodeFaults::new().latency(Duration::ZERO, second);
/// let node = FaultNode::new(&rt, MemoryNode::new(&rt, 1 << 20)?, faults)?;
/// timeout(&rt, second, node.insert(b"ada", b"36", None)).await??;
/// node.set_link(Link::Down);
/// assert!(node.get(b"ada").await.is_err());
/// node.set_link(Link::Up);
/// assert_eq!(node.get(b"ada").await?.as_deref(), Some(&b"36"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[doc(alias = "fault injection")]
#[doc(alias = "chaos testing")]
pub struct FaultNode<N>(Arc<Inner<N>>);

struct Inner<N> {
    node: N,
    rt: DynRuntime,
    state: Mutex<State>,
}

struct State {
    faults: NodeFaults,
    link: Link,
    /// A scheduled link change: the number of steps left, and the new state.
    cut: Option<(u64, Link)>,
    stats: FaultNodeStats,
}

/// The connection to a [`FaultNode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Link {
    /// Calls get through normally.
    Up,
    /// The node is unreachable, and calls fail immediately. Calls in flight fail too, though the node may have executed
    /// them.
    Down,
    /// Nothing gets through, in either direction, so calls are never answered.
    Silent,
}

/// Counters for a [`FaultNode`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FaultNodeStats {
    /// The total number of calls.
    pub calls: u64,
    /// Calls that failed or were never answered because of a fault.
    pub faults: u64,
    /// Requests and replies, as [`FaultNode::cut_after`] counts them.
    pub steps: u64,
}

impl<N: CacheNode> FaultNode<N> {
    /// Injects `faults` into the calls of `node`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a probability is outside 0 to 1, if the probabilities add up to more than 1, or if the
    /// maximum latency is below the minimum or above 100 years.
    pub fn new<R: Runtime>(rt: &R, node: N, faults: NodeFaults) -> Result<Self, ConfigError> {
        faults.check()?;
        let state = State { faults, link: Link::Up, cut: None, stats: FaultNodeStats::default() };
        Ok(Self(Arc::new(Inner { node, rt: DynRuntime::new(rt), state: Mutex::new(state) })))
    }

    /// Returns the wrapped node, which bypasses fault injection.
    pub fn node(&self) -> &N {
        &self.0.node
    }

    /// Replaces the faults for later calls.
    ///
    /// # Errors
    ///
    /// The same as [`new`](FaultNode::new).
    pub fn set_faults(&self, faults: NodeFaults) -> Result<(), ConfigError> {
        faults.check()?;
        lock(&self.0.state).faults = faults;
        Ok(())
    }

    /// Cuts or restores the connection, and cancels a [planned](Self::cut_after) cut. Calls that were lost
    /// while the connection was silent stay unanswered.
    pub fn set_link(&self, link: Link) {
        let mut state = lock(&self.0.state);
        (state.link, state.cut) = (link, None);
    }

    /// Sets the connection to `link` after `steps` more steps. Each call has two steps: the request and the reply. For
    /// example, if `steps` is 1, the node executes the next call but its reply is lost. Loop over increasing values to
    /// test a failure at every point.
    pub fn cut_after(&self, steps: u64, link: Link) {
        lock(&self.0.state).cut = Some((steps, link));
    }

    /// Returns the state of the connection.
    pub fn link(&self) -> Link {
        lock(&self.0.state).link
    }

    /// Returns the counters of this node.
    pub fn stats(&self) -> FaultNodeStats {
        lock(&self.0.state).stats
    }

    fn call<'a, T: Send + 'a>(
        &'a self,
        call: impl FnOnce(&'a N) -> NodeFuture<'a, T> + Send + 'a,
    ) -> NodeFuture<'a, T> {
        Box::pin(async move {
            let faults = {
                let mut state = lock(&self.0.state);
                state.stats.calls += 1;
                state.faults
            };
            let [request, reply] = faults.draw(&self.0.rt);
            self.way(&faults, request).await?;
            let answer = call(&self.0.node).await?;
            self.way(&faults, reply).await?;
            Ok(answer)
        })
    }

    async fn way(&self, faults: &NodeFaults, fault: Link) -> Result<(), NodeError> {
        let (min, max) = faults.latency;
        if !max.is_zero() {
            // Each direction takes half of the round-trip latency.
            self.0.rt.sleep((min + random_up_to(&self.0.rt, max - min)) / 2).await;
        }
        match self.step(fault) {
            Link::Up => Ok(()),
            Link::Down => Err(NodeError::unavailable("injected fault")),
            Link::Silent => pending().await,
        }
    }

    fn step(&self, fault: Link) -> Link {
        let mut state = lock(&self.0.state);
        state.stats.steps += 1;
        match state.cut {
            Some((0, link)) => (state.link, state.cut) = (link, None),
            Some((steps, link)) => state.cut = Some((steps - 1, link)),
            None => {}
        }
        let link = if state.link == Link::Up { fault } else { state.link };
        state.stats.faults += u64::from(link != Link::Up);
        link
    }
}

impl<N: CacheNode> CacheNode for FaultNode<N> {
    pass_calls!(Self::call);

    fn has_atomic_insert_if(&self) -> bool {
        self.0.node.has_atomic_insert_if()
    }

    fn record_risk<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, EvictionReport> {
        self.0.node.record_risk(key)
    }
}

clone_fields! { [N] FaultNode[N] { 0 } }
debug_shows! { [N: CacheNode] FaultNode[N] { link: link(), stats: stats() } }

/// The random faults of a [`FaultNode`]. Default: none.
///
/// # Examples
///
/// ```
/// use mtaio::cache::{CacheNode, FaultNode, MemoryNode, NodeFaults};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let outage = NodeFaults::new().errors(1.0);
/// let node = FaultNode::new(&rt, MemoryNode::new(&rt, 1 << 20)?, outage)?;
/// assert!(node.get(b"tea").await.is_err());
///
/// node.set_faults(NodeFaults::new())?;
/// assert_eq!(node.get(b"tea").await?, None);
/// # anyhow::Ok(())
/// # }).unwrap();
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[must_use = "faults do nothing unless passed to a `FaultNode`"]
pub struct NodeFaults {
    latency: (Duration, Duration),
    errors: f64,
    lost_requests: f64,
    lost_replies: f64,
}

impl NodeFaults {
    /// Returns settings without faults.
    pub const fn new() -> Self {
        let latency = (Duration::ZERO, Duration::ZERO);
        Self { latency, errors: 0.0, lost_requests: 0.0, lost_replies: 0.0 }
    }

    /// Sets the range of the round-trip latency. Each call gets a random latency from this range.
    pub const fn latency(mut self, min: Duration, max: Duration) -> Self {
        self.latency = (min, max);
        self
    }

    /// Sets the probability that a call fails, from 0 to 1. Half of the failures occur after the node has executed the
    /// call.
    pub const fn errors(mut self, part: f64) -> Self {
        self.errors = part;
        self
    }

    /// Sets the probability that a request is lost, from 0 to 1. The call is then never answered.
    pub const fn lost_requests(mut self, part: f64) -> Self {
        self.lost_requests = part;
        self
    }

    /// Sets the probability that a reply is lost, from 0 to 1. The call is executed and never answered.
    pub const fn lost_replies(mut self, part: f64) -> Self {
        self.lost_replies = part;
        self
    }

    fn check(&self) -> Result<(), ConfigError> {
        let parts = [
            ("errors", self.errors),
            ("lost_requests", self.lost_requests),
            ("lost_replies", self.lost_replies),
        ];
        for (field, part) in parts {
            check((0.0..=1.0).contains(&part), field, part, "0 to 1")?;
        }
        let sum: f64 = parts.iter().map(|(_, part)| part).sum();
        check(sum <= 1.0, "errors", self.errors, "with the other parts no more than 1")?;
        let (min, max) = self.latency;
        let allowed = "from the least to the most, and at most 100 years";
        let value = format!("{min:?} to {max:?}");
        check(min <= max && max <= MAX_DURATION, "latency", value, allowed)
    }

    /// Randomly picks the faults for a call's request and reply.
    fn draw<R: Runtime>(&self, rt: &R) -> [Link; 2] {
        // 53 random bits, as a number below 1.
        let mut drawn = (rt.entropy() >> 11) as f64 / (1_u64 << 53) as f64;
        for (part, links) in [
            (self.errors / 2.0, [Link::Down, Link::Up]),
            (self.errors / 2.0, [Link::Up, Link::Down]),
            (self.lost_requests, [Link::Silent, Link::Up]),
            (self.lost_replies, [Link::Up, Link::Silent]),
        ] {
            if drawn < part {
                return links;
            }
            drawn -= part;
        }
        [Link::Up; 2]
    }
}
