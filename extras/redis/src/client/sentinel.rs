use std::fmt;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use mtaio::time::timeout;
use mtaio_runtime::{DynRuntime, RuntimeExt};

use super::link::{exchange, without_arguments};
use crate::log;
use crate::protocol::resp::{Decoder, Frame, encode};
use crate::transport::connector::{Connecting, Connector, Io};
use crate::transport::endpoint::{Address, Endpoint};

/// A connector that asks Redis Sentinel for the current primary. The endpoint's host is the service name.
///
/// After a [failover](crate#failover), the next connection goes to the new primary. With the
/// `tracing` feature, an `INFO` event then gives that primary's address.
///
/// Use it to wrap a [custom connector](Connector). Otherwise call
/// [`RedisBuilder::sentinels`](crate::RedisBuilder::sentinels).
///
/// # Which sentinel is followed
///
/// The sentinels are asked in order, starting with the one that was followed last. The connector
/// follows the first one that names a primary.
///
/// **List all sentinels, and at least three.** If the order gives no connection within 250 ms, the
/// connector then asks all of them, which takes one more connection to each. If more than half of
/// the listed sentinels name the same primary, it connects to that primary. So a sentinel that is
/// down, or that names a primary that is gone, is overruled. A majority that is out of date can
/// also overrule a slow sentinel that is right.
///
/// With one or two sentinels, only the order applies. A silent sentinel then uses up one
/// [`connect_timeout`](crate::RedisBuilder::connect_timeout), and the next attempt starts with the
/// other sentinel.
///
/// A sentinel that is out of date is not overruled while the server that it names accepts
/// connections, even if that server hangs or has become a replica.
///
/// # Lost writes
///
/// After a failover, the old primary keeps accepting writes for a while, and those writes are lost.
/// `min-replicas-to-write 1` only shortens that time:
///
/// | Writes are lost | By default | With `min-replicas-to-write 1` |
/// | --- | --- | --- |
/// | after `SENTINEL FAILOVER` | for about 10 s | for about 1 s |
/// | in a network partition | until the partition ends | for `min-replicas-max-lag` (10 s) |
///
/// For a planned failover on Valkey 9, use `SENTINEL FAILOVER <name> COORDINATED` instead of the
/// plain command.
///
/// Set `min-replicas-to-write` only if you have at least two replicas. With one replica, the new
/// primary rejects all writes until the old primary is back.
///
/// # Examples
///
/// ```
/// use mtaio::{ConfigError, Runtime};
/// use mtaio_redis::{Connector, RedisNode, Sentinel};
///
/// fn primary(rt: &impl Runtime, proxy: impl Connector) -> Result<RedisNode, ConfigError> {
///     let sentinels = [
///         "redis://sentinel-1:26379".parse()?,
///         "redis://sentinel-2:26379".parse()?,
///         "redis://sentinel-3:26379".parse()?,
///     ];
///     let connector = Sentinel::new(sentinels, proxy);
///     RedisNode::builder("redis://mymaster".parse()?).build(rt, connector)
/// }
/// ```
pub struct Sentinel<C> {
    sentinels: Arc<[Endpoint]>,
    connector: Arc<C>,
    /// The sentinel to ask first. A hanging sentinel uses up a whole attempt, so the next attempt starts with the
    /// following sentinel.
    first: Arc<AtomicUsize>,
    /// The primary of the node's latest connection. It uses std's mutex, since parking_lot's isn't
    /// `RefUnwindSafe`. That and the wrapper below keep the type `UnwindSafe`.
    connected: Arc<Mutex<Option<Address>>>,
    /// Set when a node is built with this connector.
    rt: AssertUnwindSafe<Option<DynRuntime>>,
}

/// Longer than any reply of a sentinel.
const MAX_REPLY_SIZE: usize = 1 << 16;
/// How long connecting in order may take before all sentinels are asked.
const HEAD_START: Duration = Duration::from_millis(250);
/// How long the error of a failed connect waits for the vote.
const MAX_ERROR_DELAY: Duration = Duration::from_millis(250);
/// With fewer sentinels, the others can't form a majority against one.
const MIN_VOTERS: usize = 3;

/// A host and a port.
type Primary = (String, u16);
type Stream = Pin<Box<dyn Io>>;

/// The primary that a sentinel has named.
struct Vote {
    /// The sentinel's index, modulo the number of sentinels.
    place: usize,
    primary: Primary,
}

/// The first result of connecting in order and asking all sentinels concurrently.
enum Race {
    Connected(Stream),
    Failed(io::Error),
    /// A majority named a primary that isn't being connected to.
    Overruled(Vote),
    /// The majority agrees, or there is none.
    Unopposed,
}

impl<C: Connector> Sentinel<C> {
    /// Finds the primary through `sentinels`, which usually listen on port 26379. `connector` connects to both the
    /// sentinels and the primary.
    pub fn new(sentinels: impl IntoIterator<Item = Endpoint>, connector: C) -> Self {
        Self {
            sentinels: sentinels.into_iter().collect(),
            connector: Arc::new(connector),
            first: Arc::default(),
            connected: Arc::default(),
            rt: AssertUnwindSafe(None),
        }
    }

    /// Connects in order, unless that is slow or fails, and a majority names another primary.
    ///
    /// One other sentinel is never enough. It may be cut off together with an old primary that
    /// still accepts writes, whereas a failover takes a majority.
    async fn connect_to_primary(&self, to: &Address) -> io::Result<Stream> {
        let begin = self.first.load(Ordering::Relaxed);
        let named = OnceLock::new();
        let mut in_order = pin!(self.connect_in_order(begin, to, &named));
        let Some(rt) = self.rt.as_ref().filter(|_| self.sentinels.len() >= MIN_VOTERS) else {
            return in_order.await;
        };

        let mut objection = pin!(async {
            let majority = self.ask_all(begin, to.host()).await?;
            (named.get() != Some(&majority.primary)).then_some(majority)
        });
        match race(rt, in_order.as_mut(), objection.as_mut()).await {
            Race::Connected(stream) => Ok(stream),
            Race::Overruled(majority) => self.follow(majority, to).await,
            Race::Unopposed => in_order.await,
            // Every sentinel has just failed, so there is no use in asking again.
            Race::Failed(error) if named.get().is_none() => Err(error),
            Race::Failed(error) => match timeout(rt, MAX_ERROR_DELAY, objection).await {
                Ok(Some(majority)) => self.follow(majority, to).await,
                _ => Err(error),
            },
        }
    }

    /// Follows the first sentinel that names a primary, and records that primary in `named`.
    async fn connect_in_order(
        &self,
        begin: usize,
        to: &Address,
        named: &OnceLock<Primary>,
    ) -> io::Result<Stream> {
        let mut last = io::Error::other("no sentinel was given");
        for (place, sentinel) in self.in_order(begin) {
            self.first.store(place.wrapping_add(1), Ordering::Relaxed);
            match find_primary(&*self.connector, sentinel, to.host()).await {
                Ok(primary) => {
                    named.get_or_init(|| primary.clone());
                    return self.follow(Vote { place, primary }, to).await;
                }
                Err(error) => {
                    let text = format!("sentinel {}: {error}", sentinel.address());
                    last = io::Error::new(error.kind(), text);
                }
            }
        }
        Err(last)
    }

    /// Asks all sentinels concurrently, until more than half of them agree. Of those, it returns
    /// the vote of the earliest in the order.
    async fn ask_all(&self, begin: usize, service: &str) -> Option<Vote> {
        let mut replies = FuturesUnordered::new();
        let mut asked = Vec::new();
        for (place, sentinel) in self.in_order(begin) {
            // A sentinel that is listed twice must not form a majority by itself.
            if asked.contains(&sentinel.address()) {
                continue;
            }
            asked.push(sentinel.address());

            let reply = find_primary(&*self.connector, sentinel, service);
            replies.push(reply.map(move |reply| (place, reply)));
        }

        let mut votes: Vec<Vote> = Vec::new();
        while let Some((place, reply)) = replies.next().await {
            let Ok(primary) = reply else { continue };
            votes.push(Vote { place, primary: primary.clone() });

            let agrees = |vote: &Vote| vote.primary == primary;
            if votes.iter().filter(|vote| agrees(vote)).count() > self.sentinels.len() / 2 {
                return votes.into_iter().filter(agrees).min_by_key(|vote| vote.place);
            }
        }
        None
    }

    /// Connects to the primary of `vote`, and makes its sentinel the one to ask first.
    async fn follow(&self, vote: Vote, to: &Address) -> io::Result<Stream> {
        self.first.store(vote.place, Ordering::Relaxed);
        let (host, port) = vote.primary;
        let primary = Address { host, port, ..to.clone() };
        let stream = self.connector.connect(primary.clone()).await?;

        self.log_if_new(to.host(), &primary);
        Ok(stream)
    }

    fn log_if_new(&self, service: &str, primary: &Address) {
        let mut connected = self.connected.lock().unwrap_or_else(PoisonError::into_inner);
        let previous = connected.replace(primary.clone());
        drop(connected);

        if previous.is_some_and(|previous| previous != *primary) {
            log::primary_changed(service, &primary.to_string());
        }
    }

    /// Each sentinel once, with its place, starting at `begin`.
    fn in_order(&self, begin: usize) -> impl Iterator<Item = (usize, &Endpoint)> {
        let count = self.sentinels.len();
        (begin..).take(count).map(move |place| (place, &self.sentinels[place % count]))
    }
}

impl<C: Connector> Connector for Sentinel<C> {
    fn connect(&self, to: Address) -> Connecting {
        let sentinel = self.clone();
        Box::pin(async move { sentinel.connect_to_primary(&to).await })
    }

    fn encrypts(&self) -> bool {
        self.connector.encrypts()
    }

    fn set_runtime(&mut self, rt: DynRuntime) {
        self.rt.0 = Some(rt);
        // A clone may serve another node, whose primary is no change for this one.
        self.connected = Arc::default();
    }
}

/// Polls `in_order` alone for its head start, and then both futures.
async fn race(
    rt: &DynRuntime,
    in_order: impl Future<Output = io::Result<Stream>> + Unpin,
    objection: impl Future<Output = Option<Vote>>,
) -> Race {
    let late_objection = pin!(async {
        rt.sleep(HEAD_START).await;
        objection.await
    });
    match select(in_order, late_objection).await {
        Either::Left((Ok(stream), _)) => Race::Connected(stream),
        Either::Left((Err(error), _)) => Race::Failed(error),
        Either::Right((Some(majority), _)) => Race::Overruled(majority),
        Either::Right((None, _)) => Race::Unopposed,
    }
}

/// Asks one sentinel for the address of the primary.
async fn find_primary<C: Connector>(
    connector: &C,
    sentinel: &Endpoint,
    service: &str,
) -> io::Result<Primary> {
    let mut stream = connector.connect(sentinel.address().clone()).await?;
    let mut query = Vec::new();
    if let Some(login) = &sentinel.login {
        encode(&mut query, &login.auth());
    }
    encode(&mut query, &[b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", service.as_bytes()]);
    let count = 1 + usize::from(sentinel.login.is_some());
    let (mut decoder, mut replies) = (Decoder::new(MAX_REPLY_SIZE, MAX_REPLY_SIZE), Vec::new());
    let ended = exchange(&mut stream, &mut decoder, (&query, count), &mut replies).await;
    if let Some(Frame::Error(error)) = replies.iter().find(|one| matches!(one, Frame::Error(_))) {
        let text = String::from_utf8_lossy(without_arguments(error));
        return Err(io::Error::other(text.into_owned()));
    }
    ended.map_err(io::Error::other)?;

    let text = |part: &Frame| match part {
        Frame::Bulk(text) => String::from_utf8(text.clone()).ok(),
        _ => None,
    };
    match replies.pop() {
        Some(Frame::Array(parts)) if parts.len() == 2 => text(&parts[0])
            .zip(text(&parts[1]).and_then(|port| port.parse().ok()))
            .ok_or_else(|| io::Error::other("its reply is not an address")),
        _ => Err(io::Error::other(format!("it knows no service {service:?}"))),
    }
}

impl<C> Clone for Sentinel<C> {
    fn clone(&self) -> Self {
        Self {
            sentinels: Arc::clone(&self.sentinels),
            connector: Arc::clone(&self.connector),
            first: Arc::clone(&self.first),
            connected: Arc::clone(&self.connected),
            rt: AssertUnwindSafe(self.rt.clone()),
        }
    }
}

impl<C> fmt::Debug for Sentinel<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sentinel").field("sentinels", &self.sentinels).finish_non_exhaustive()
    }
}
