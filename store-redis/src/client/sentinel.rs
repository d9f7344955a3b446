use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::link::{exchange, without_arguments};
use crate::protocol::resp::{Decoder, Frame, encode};
use crate::transport::connector::{Connecting, Connector};
use crate::transport::endpoint::{Address, Endpoint};

/// A connector that asks Redis Sentinel for the current primary. The endpoint's host is the service name.
///
/// After a [failover](crate#failover), the next connection goes to the new primary.
///
/// Use it to wrap a [custom connector](Connector). Otherwise call
/// [`RedisBuilder::sentinels`](crate::RedisBuilder::sentinels).
///
/// # Examples
///
/// ```
/// use mtaio::{ConfigError, Runtime};
/// use mtaio_redis::{Connector, RedisNode, Sentinel};
///
/// fn primary(rt: &impl Runtime, proxy: impl Connector) -> Result<RedisNode, ConfigError> {
///     let sentinels = ["redis://east:26379".parse()?, "redis://west:26379".parse()?];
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
}

/// Longer than any reply of a sentinel.
const MAX_REPLY_SIZE: usize = 1 << 16;

impl<C: Connector> Sentinel<C> {
    /// Finds the primary through `sentinels`, which usually listen on port 26379. `connector` connects to both the
    /// sentinels and the primary.
    pub fn new(sentinels: impl IntoIterator<Item = Endpoint>, connector: C) -> Self {
        Self {
            sentinels: sentinels.into_iter().collect(),
            connector: Arc::new(connector),
            first: Arc::default(),
        }
    }
}

impl<C: Connector> Connector for Sentinel<C> {
    fn connect(&self, to: Address) -> Connecting {
        let Self { sentinels, connector, first } = self.clone();
        Box::pin(async move {
            let begin = first.load(Ordering::Relaxed);
            let mut last = io::Error::other("no sentinel was given");
            for place in (begin..).take(sentinels.len()) {
                first.store(place.wrapping_add(1), Ordering::Relaxed);
                let sentinel = &sentinels[place % sentinels.len()];
                match find_primary(&*connector, sentinel, to.host()).await {
                    Ok((host, port)) => {
                        first.store(place, Ordering::Relaxed);
                        return connector.connect(Address { host, port, ..to }).await;
                    }
                    Err(error) => {
                        let text = format!("sentinel {}: {error}", sentinel.address());
                        last = io::Error::new(error.kind(), text);
                    }
                }
            }
            Err(last)
        })
    }

    fn encrypts(&self) -> bool {
        self.connector.encrypts()
    }
}

/// Asks one sentinel for the address of the primary.
async fn find_primary<C: Connector>(
    connector: &C,
    sentinel: &Endpoint,
    service: &str,
) -> io::Result<(String, u16)> {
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
        }
    }
}

impl<C> fmt::Debug for Sentinel<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sentinel").field("sentinels", &self.sentinels).finish_non_exhaustive()
    }
}
