use std::fmt;
use std::sync::Arc;

use mtaio::ConfigError;
use mtaio::cache::NodeError;
use mtaio::queue::Overflow;

use super::builder::{check_max_len, check_name};
use super::durability;
use super::node::StreamNode;
use crate::protocol::commands::Frame;
use crate::protocol::script::Script;

const PUBLISH: Script =
    Script::new(include_str!("publish.lua"), "2091a258d972f3d79e825c33231f942b7353c10c");

/// Publishes entries to a stream of bounded length.
///
/// # Examples
///
/// ```
/// use mtaio::queue::Overflow;
/// use mtaio_redis::stream::Publisher;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let net = mtaio_sim::net::Net::new(&rt);
/// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
/// # let rt = net.host("api");
/// # let node = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
/// // Holds a million entries, and never trims one that a group still needs.
/// let orders = Publisher::new(&node, "orders", Overflow::Error(1_000_000))?;
/// let order = [("customer", "ada"), ("cents", "1200")];
/// let id = orders.publish(order).await?;
///
/// // There is no deduplication: the same fields make another entry.
/// assert_ne!(orders.publish(order).await?, id);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[doc(alias = "XADD")]
#[doc(alias = "producer")]
#[derive(Clone)]
pub struct Publisher {
    node: Arc<dyn StreamNode>,
    stream: Arc<str>,
    capacity: u64,
    drops_oldest: bool,
}

impl Publisher {
    /// Creates a publisher for `stream` without contacting the server.
    ///
    /// `overflow` sets how many entries the stream holds, and what happens when it is full:
    ///
    /// - [`Overflow::Error`] trims the oldest entry if every consumer group has finished it.
    ///   Otherwise, `publish` fails. It also fails if there is no group. One pending entry, or a
    ///   group that nobody reads, is enough to block publishers once the stream is full. It needs
    ///   Redis 6.2 or later.
    /// - [`Overflow::DropOldest`] trims the oldest entries even if a group hasn't finished them, so
    ///   they are lost. Trimming is approximate, and keeps at least the capacity.
    ///
    /// Give all publishers of a stream the same `overflow`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the name is empty or longer than 512 bytes, if the capacity is 0, or if
    /// `overflow` is any other variant.
    #[doc(alias = "MAXLEN")]
    pub fn new<N: StreamNode + Clone>(
        node: &N,
        stream: impl Into<String>,
        overflow: Overflow,
    ) -> Result<Self, ConfigError> {
        let stream = stream.into();
        check_name("stream", &stream)?;
        let drops_oldest = match overflow {
            Overflow::Error(1..) => false,
            Overflow::DropOldest(1..) => true,
            _ => {
                let expected = "`Error` or `DropOldest`, with a capacity of 1 or more";
                return Err(ConfigError::new("overflow", format!("{overflow:?}"), expected));
            }
        };

        let capacity = check_max_len("overflow", overflow.capacity() as u64)?;
        Ok(Self { node: Arc::new(node.clone()), stream: stream.into(), capacity, drops_oldest })
    }

    /// Publishes an entry with one or more fields, and returns its id.
    ///
    /// If the server is full, the stream is still trimmed. So a lower capacity makes room. With
    /// `DropOldest`, that also trims unfinished entries. To keep those, run `XTRIM orders MINID id`
    /// instead. Use the lowest id that `XINFO GROUPS orders` or any group's `XPENDING orders group`
    /// shows.
    ///
    /// # Errors
    ///
    /// - [`NodeError::Full`] if the stream or the server is full. Nothing was published, and you can
    ///   retry. The message names the group that keeps the stream full.
    /// - Another [`NodeError`] if the server is unreachable or rejects the entry. With
    ///   [`Overflow::Error`], it rejects an entry of about 4,000 fields or more.
    ///
    /// If the reply was lost, the entry may have been published, and a retry would duplicate it. If
    /// that matters, add a field with your own id.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the entry may be published.
    pub async fn publish<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        fields: impl IntoIterator<Item = (N, V)>,
    ) -> Result<String, NodeError> {
        let fields: Vec<(N, V)> = fields.into_iter().collect();
        let fields = fields.iter().flat_map(|(name, value)| [name.as_ref(), value.as_ref()]);
        self.add(fields.collect()).await
    }

    /// Adds an entry. `fields` holds names and values in turn.
    async fn add(&self, fields: Vec<&[u8]>) -> Result<String, NodeError> {
        let capacity = self.capacity.to_string();
        let reply = if self.drops_oldest {
            self.add_and_trim(&capacity, &fields).await?
        } else {
            let arguments = [&[capacity.as_bytes()][..], &fields].concat();
            self.node.run(&PUBLISH, &[self.stream.as_bytes()], &arguments).await?
        };

        durability::check_once(&*self.node, &self.stream).await;
        match reply {
            Frame::Bulk(id) => Ok(String::from_utf8_lossy(&id).into_owned()),
            Frame::Array(group) => Err(self.full_error(group.first())),
            _ => Err(NodeError::protocol("`XADD` did not return an entry id")),
        }
    }

    async fn add_and_trim(&self, max_len: &str, fields: &[&[u8]]) -> Result<Frame, NodeError> {
        let add = [b"XADD", self.stream.as_bytes(), b"MAXLEN", b"~", max_len.as_bytes(), b"*"];
        let parts = [&add[..], fields].concat();

        let reply = self.node.command(&parts).await;
        // A rejected `XADD` doesn't trim, so a lower capacity would never make room.
        if matches!(reply, Err(NodeError::Full { .. })) && self.trim(max_len).await {
            return self.node.command(&parts).await;
        }
        reply
    }

    /// Returns whether any entries were removed.
    async fn trim(&self, max_len: &str) -> bool {
        let parts = [b"XTRIM", self.stream.as_bytes(), b"MAXLEN", b"~", max_len.as_bytes()];
        matches!(self.node.command(&parts).await, Ok(Frame::Integer(1..)))
    }

    fn full_error(&self, group: Option<&Frame>) -> NodeError {
        let cause = match group {
            Some(Frame::Bulk(name)) => {
                format!("the group `{}` hasn't finished the oldest", String::from_utf8_lossy(name))
            }
            _ => "no group reads it".to_owned(),
        };

        let Self { stream, capacity, .. } = self;
        let reason = format!(
            "the stream `{stream}` has reached its capacity of {capacity} entries, and {cause}"
        );
        NodeError::Full { reason: reason.into() }
    }
}

impl fmt::Debug for Publisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Publisher")
            .field("stream", &self.stream)
            .field("capacity", &self.capacity)
            .field("drops_oldest", &self.drops_oldest)
            .finish_non_exhaustive()
    }
}
