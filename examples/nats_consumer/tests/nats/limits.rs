//! Fetches stay within the consumer's limits, and within what a connection can take.

use std::time::Duration;

use async_nats::Error;
use async_nats::jetstream::consumer::pull;
use mtaio::pipeline::{Broker, Reply};
use mtaio_test::consumers::{Queue, Table, interrupt};

use crate::nats::Nats;
use crate::server::Server;

#[test]
#[ignore = "needs nats-server"]
fn a_run_continues_after_the_consumers_limits_are_lowered() {
    let server = Server::new();
    let stream = server.stream(30);
    let table = Table::new();
    let mut consumer = table.consume(&stream);

    stream.with_client(async |jetstream| {
        let orders = jetstream.get_stream("orders").await?;
        let mut config = orders.consumer_info("pricing").await?.config;
        config.max_batch = 20;
        config.max_bytes = 5_000;
        config.max_expires = Duration::from_millis(200);
        Ok(orders.create_consumer(config).await.map(drop)?)
    });
    // Some orders are larger than `max_bytes`.
    let note = |id| "x".repeat(if id % 500 == 7 { 10_000 } else { 0 });
    stream.publish(
        (0..2_000).map(|id| format!(r#"{{"id": {id}, "note": "{}"}}"#, note(id))).collect(),
    );

    table.wait_for(2_000, &mut consumer);
    interrupt(&mut consumer);
    table.assert_complete(2_000, &stream);
}

#[test]
#[ignore = "needs nats-server"]
fn a_fetch_is_as_large_as_the_limits_allow() {
    for (max_batch, max_bytes, body, expected) in [
        (0, 0, 10, 20),
        (5, 0, 10, 5),
        (0, 35_000, 10_000, 3),
        (0, 5_000, 10_000, 1),
        (0, 0, 1_000_000, 16),
    ] {
        let server = Server::new();
        let stream = server.stream(30);
        let durable_name = Some("pricing".into());
        let config = pull::Config { durable_name, max_batch, max_bytes, ..Default::default() };
        stream.with_broker(config.clone(), async |_, _| Ok(()));
        stream.publish(vec!["x".repeat(body); 20]);

        let largest = stream.with_broker(config, async |broker, _| largest_fetch(&broker).await);
        assert_eq!(largest, expected, "max_batch {max_batch}, max_bytes {max_bytes}");
    }
}

/// Consumes 20 messages.
async fn largest_fetch(broker: &Nats) -> Result<usize, Error> {
    let mut sizes = Vec::new();
    while sizes.iter().sum::<usize>() < 20 {
        let messages = broker.fetch(256).await?;
        for message in &messages {
            broker.reply(message, Reply::Done).await?;
        }
        sizes.push(messages.len());
    }
    Ok(sizes.into_iter().max().unwrap())
}
