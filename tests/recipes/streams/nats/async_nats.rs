//! Replaces the parts of async-nats that the page uses.

#![allow(dead_code, reason = "the page sets more than this reads")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::{Ready, ready};
use std::io;
use std::time::Duration;

use futures::Stream;
use tokio::time::{Instant, timeout};

use self::jetstream::consumer::pull;
use crate::support::{SECOND, Service};

pub(super) type Error = Box<dyn std::error::Error + Send + Sync>;

/// Gets each fetch and each reply.
pub(super) const SERVER: Service = Service("server");
pub(super) const DEAD_LETTERS: Service = Service("dead letters");

thread_local!(static ORDERS: RefCell<BTreeMap<u8, Order>> = RefCell::default());

#[derive(Default)]
struct Order {
    /// Its next delivery, as when its lease expires. `None` once it has an outcome.
    due: Option<Instant>,
    ack_wait: Duration,
    delivered: i64,
    is_acknowledged: bool,
}

pub(super) fn publish(id: u8) {
    let order = Order { due: Some(Instant::now()), ..Order::default() };
    ORDERS.with_borrow_mut(|orders| orders.insert(id, order));
}

pub(super) fn acknowledged() -> Vec<u8> {
    ORDERS.with_borrow(|orders| {
        orders.iter().filter(|(_, order)| order.is_acknowledged).map(|(id, _)| *id).collect()
    })
}

pub(super) async fn connect(_address: &str) -> io::Result<Client> {
    Ok(Client)
}

/// The client, its JetStream context and a stream.
pub(crate) struct Client;

impl Client {
    pub(super) async fn get_or_create_stream(
        &self,
        _: jetstream::stream::Config,
    ) -> io::Result<Self> {
        Ok(Self)
    }

    pub(super) async fn create_consumer(&self, config: pull::Config) -> io::Result<PullConsumer> {
        Ok(PullConsumer { config })
    }

    pub(super) fn client(&self) -> Self {
        Self
    }

    pub(super) async fn publish(
        &self,
        subject: String,
        payload: Vec<u8>,
    ) -> Result<Ready<io::Result<()>>, Error> {
        assert_eq!(subject, "dead.orders.new");
        Ok(ready(DEAD_LETTERS.call(payload[0].into()).await.map_err(io::Error::other)))
    }

    pub(super) async fn request(&self, subject: String, kind: Box<AckKind>) -> Result<(), Error> {
        SERVER.call(0).await?;
        ORDERS.with_borrow_mut(|orders| {
            let order = orders.entry(subject.parse()?).or_default();
            match *kind {
                _ if order.due.is_none() => {}
                AckKind::Ack => {
                    order.is_acknowledged = true;
                    order.due = None;
                }
                AckKind::Nak(delay) => order.due = Some(Instant::now() + delay.unwrap_or_default()),
                AckKind::Progress => order.due = Some(Instant::now() + order.ack_wait),
                AckKind::Term => order.due = None,
            }
            Ok(())
        })
    }
}

pub(crate) enum AckKind {
    Ack,
    Nak(Option<Duration>),
    Progress,
    Term,
}

pub(crate) struct Message {
    pub(super) subject: &'static str,
    pub(super) reply: Option<String>,
    pub(super) payload: Vec<u8>,
    pub(super) context: Client,
    pub(super) delivered: i64,
}

impl Message {
    pub(super) fn info(&self) -> Result<&Self, Error> {
        Ok(self)
    }
}

pub(crate) struct PullConsumer {
    pub(super) config: pull::Config,
}

impl PullConsumer {
    pub(super) fn cached_info(&self) -> &Self {
        self
    }

    pub(super) fn fetch(&self) -> Fetch {
        Fetch { max: 0, expires: Duration::MAX, ack_wait: self.config.ack_wait }
    }
}

pub(super) struct Fetch {
    max: usize,
    expires: Duration,
    ack_wait: Duration,
}

impl Fetch {
    pub(super) fn max_messages(self, max: usize) -> Self {
        Self { max, ..self }
    }

    pub(super) fn expires(self, expires: Duration) -> Self {
        Self { expires, ..self }
    }

    pub(super) async fn messages(
        self,
    ) -> Result<impl Stream<Item = Result<Message, Error>>, Error> {
        // If the server doesn't respond, the real client also returns an empty batch.
        let limit = self.expires.saturating_add(5 * SECOND);
        let Ok(response) = timeout(limit, SERVER.call(0)).await else {
            return Ok(futures::stream::iter(Vec::new()));
        };
        response?;

        let messages: Vec<_> = ORDERS.with_borrow_mut(|orders| {
            let is_due = |order: &Order| order.due.is_some_and(|due| due <= Instant::now());
            let due = orders.iter_mut().filter(|(_, order)| is_due(order));
            due.take(self.max).map(|(id, order)| Ok(order.deliver(*id, self.ack_wait))).collect()
        });
        Ok(futures::stream::iter(messages))
    }
}

impl Order {
    fn deliver(&mut self, id: u8, ack_wait: Duration) -> Message {
        self.due = Some(Instant::now() + ack_wait);
        self.ack_wait = ack_wait;
        self.delivered += 1;
        Message {
            subject: "orders.new",
            reply: Some(id.to_string()),
            payload: vec![id],
            context: Client,
            delivered: self.delivered,
        }
    }
}

pub(super) mod jetstream {
    use super::Client;
    pub(crate) use super::{AckKind, Message};

    pub(crate) fn new(client: Client) -> Client {
        client
    }

    pub(crate) mod stream {
        #[derive(Default)]
        pub(crate) struct Config {
            pub(crate) name: String,
            pub(crate) subjects: Vec<String>,
            pub(crate) max_bytes: i64,
        }
    }

    pub(crate) mod consumer {
        pub(crate) use super::super::PullConsumer;

        pub(crate) mod pull {
            #[derive(Default)]
            pub(crate) struct Config {
                pub(crate) durable_name: Option<String>,
                pub(crate) filter_subject: String,
                pub(crate) ack_wait: std::time::Duration,
                pub(crate) max_ack_pending: i64,
                pub(crate) max_batch: i64,
            }
        }
    }
}
