//! A delivery, and the properties of its copies.

use std::time::Duration;

use lapin::message::Delivery;
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{BasicProperties, Channel};

const PERSISTENT: u8 = 2;

pub(crate) struct Message {
    /// A retry has the exchange and routing key of the original.
    pub(crate) delivery: Delivery,
    channel: Channel,
}

impl Message {
    pub(crate) fn new(delivery: Delivery, channel: Channel) -> Self {
        let mut message = Self { delivery, channel };

        // A retry arrives through the default exchange, with the queue's name as its routing key.
        if message.delivery.exchange.as_str().is_empty()
            && let Some(exchange) = message.name("original-exchange")
            && let Some(routing_key) = message.name("original-routing-key")
        {
            message.delivery.exchange = exchange;
            message.delivery.routing_key = routing_key;
        }
        message
    }

    /// Whether RabbitMQ is still waiting for our reply.
    pub(crate) fn is_ours(&self) -> bool {
        self.delivery.acker.usable() && self.channel.status().connected()
    }

    /// We count retries in `attempt`, and the queue counts redeliveries, such as after a crash.
    pub(crate) fn attempt(&self) -> u32 {
        // A replayed dead letter can arrive with the count of its previous queue.
        let redeliveries = self.number("x-delivery-count").filter(|_| self.delivery.redelivered);
        self.number("attempt").unwrap_or(1).saturating_add(redeliveries.unwrap_or(0))
    }

    pub(crate) fn retry_properties(&self, delay: Duration) -> BasicProperties {
        let next = AMQPValue::LongLongInt(i64::from(self.attempt()) + 1);
        self.properties_with("attempt", next).with_expiration(delay.as_millis().to_string().into())
    }

    pub(crate) fn dead_properties(&self, error: &str) -> BasicProperties {
        self.properties_with("error", text(&format!("{error:.1000}"))) // It must fit in a frame.
    }

    /// The properties for a copy, with one more header.
    fn properties_with(&self, header: &str, value: AMQPValue) -> BasicProperties {
        let mut headers = self.copy_headers();
        headers.insert(header.into(), value);
        let mut copy = BasicProperties::default().with_headers(headers);

        let original = &self.delivery.properties;
        macro_rules! keep {
            ($($get:ident => $set:ident,)*) => {$(
                if let Some(value) = original.$get() {
                    copy = copy.$set(value.to_owned());
                }
            )*};
        }
        keep! {
            app_id => with_app_id,
            cluster_id => with_cluster_id,
            content_encoding => with_content_encoding,
            content_type => with_content_type,
            correlation_id => with_correlation_id,
            kind => with_type,
            message_id => with_message_id,
            priority => with_priority,
            reply_to => with_reply_to,
            timestamp => with_timestamp,
        }
        copy.with_delivery_mode(PERSISTENT)
    }

    /// The publisher's headers, and an `original-*` header for whatever a copy can't keep in place.
    fn copy_headers(&self) -> FieldTable {
        let Delivery { exchange, routing_key, properties, .. } = &self.delivery;
        let mut headers = properties.headers().clone().unwrap_or_default().inner().clone();
        for count in ["attempt", "x-death", "x-delivery-count"] {
            headers.remove(count);
        }

        let as_text = |value: &ShortString| text(value.as_str());
        let originals = [
            ("original-exchange", Some(as_text(exchange))),
            ("original-routing-key", Some(as_text(routing_key))),
            // It would send the copy to more queues.
            ("original-cc", headers.remove("CC")),
            // It would delete a dead letter.
            ("original-expiration", properties.expiration().as_ref().map(as_text)),
            // RabbitMQ accepts it only from that user.
            ("original-user-id", properties.user_id().as_ref().map(as_text)),
        ];
        headers.extend(originals.into_iter().filter_map(|(name, it)| Some((name.into(), it?))));
        headers.into()
    }

    fn header(&self, name: &str) -> Option<&AMQPValue> {
        self.delivery.properties.headers().as_ref()?.inner().get(name)
    }

    fn number(&self, header: &str) -> Option<u32> {
        self.header(header)?.as_long_long_int()?.try_into().ok()
    }

    fn name(&self, header: &str) -> Option<ShortString> {
        ShortString::try_new(self.header(header)?.as_long_string()?.to_string()).ok()
    }
}

fn text(value: &str) -> AMQPValue {
    AMQPValue::LongString(value.into())
}
