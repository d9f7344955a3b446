// A consumer for NATS JetStream. It needs futures, tracing-subscriber, the `signal` feature of
// mtaio-tokio, and async-nats 0.53 with the `jetstream` and `ring` features.
//
// Start `nats-server --jetstream`, and publish an order with `nats pub orders.new 1200`. Dead
// letters go to `dead.orders.new`. The nats_consumer example also stores a dead letter's headers,
// subject and error, and its `fetch` respects all of the consumer's limits.

use std::sync::Arc;
use std::time::Duration;

use async_nats::Error;
use async_nats::jetstream::consumer::{PullConsumer, pull};
use async_nats::jetstream::{self, AckKind, Message, stream};
use futures::TryStreamExt;
use mtaio::CancellationToken;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Broker, BrokerSource, Parallel, Reply, pipeline};
use mtaio::time::timeout;
use mtaio_tokio::{Tokio, shutdown_signal};

struct Nats(PullConsumer);

impl Broker for Nats {
    type Message = Message;
    type Error = Error;

    async fn fetch(&self, max: usize) -> Result<Vec<Message>, Error> {
        // NATS rejects a fetch above `max_batch`, and disconnects a client that falls 64 MB behind.
        let limit = match self.0.cached_info().config.max_batch {
            max_batch @ 1..32 => max_batch as usize,
            _ => 32, // Of up to 1 MB each, unless you raise `max_payload`.
        };
        let request =
            self.0.fetch().max_messages(max.min(limit)).expires(Duration::from_millis(500));
        request.messages().await?.try_collect().await
    }

    fn attempt(&self, message: &Message) -> u32 {
        message.info().map_or(1, |info| info.delivered as u32)
    }

    async fn reply(&self, message: &Message, reply: Reply<'_>) -> Result<(), Error> {
        let kind = match reply {
            Reply::Done => AckKind::Ack,
            Reply::Working => AckKind::Progress,
            Reply::Retry(delay) => AckKind::Nak(Some(delay)),
            Reply::Release => AckKind::Nak(None),
            Reply::Dead(failure) => {
                eprintln!("dead letter: {:?}", failure.as_str());
                let subject = format!("dead.{}", message.subject);
                message.context.publish(subject, message.payload.clone()).await?.await?;
                AckKind::Term
            }
        };
        let subject = message.reply.clone().ok_or("not a JetStream message")?;
        // Waits for the confirmation.
        message.context.client().request(subject, kind.into()).await?;
        Ok(())
    }
}

async fn bill(message: Arc<Message>) -> anyhow::Result<()> {
    println!("billing {:?}", message.payload);
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().init();
    let rt = Tokio::current()?;
    let stop = CancellationToken::new();
    stop.cancel_on(&rt, shutdown_signal()?);

    let lease = Duration::from_secs(30);
    let nats = jetstream::new(async_nats::connect("localhost").await?);
    let dead = stream::Config {
        name: "dead".into(),
        subjects: vec!["dead.>".into()],
        ..Default::default()
    };
    nats.get_or_create_stream(dead).await?;
    let stream = stream::Config {
        name: "orders".into(),
        subjects: vec!["orders.*".into()],
        ..Default::default()
    };
    let consumer = pull::Config {
        durable_name: Some("billing".into()),
        filter_subject: "orders.new".into(),
        ack_wait: lease,
        // By default, 1,000 messages that wait for a retry stop all deliveries.
        max_ack_pending: -1,
        ..Default::default()
    };
    let consumer = nats.get_or_create_stream(stream).await?.create_consumer(consumer).await?;

    let orders = BrokerSource::builder(Nats(consumer)).lease(lease).build(&rt)?;
    // A call that hangs would keep its slot, and its message's lease would be renewed forever.
    let clock = rt.clone();
    let try_bill =
        async move |message| timeout(&clock, Duration::from_mins(1), bill(message)).await?;
    let billing =
        pipeline::<anyhow::Error>().map_async(Parallel::unordered(16), try_bill).build()?;

    let run = billing.serve(&rt, &orders).until(&stop).drain_within(Duration::from_secs(8));
    let report = run.await.into_result().flatten_err()?;
    println!("{} orders billed", report.finished);
    Ok(())
}
