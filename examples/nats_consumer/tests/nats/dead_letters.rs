//! What a dead letter keeps of its message.

use async_nats::HeaderMap;
use async_nats::jetstream::consumer::pull;
use mtaio::pipeline::{Broker, Failure, Reply};

use crate::server::Server;

#[test]
#[ignore = "needs nats-server"]
fn a_dead_letter_keeps_its_subject_and_headers() {
    let server = Server::new();
    let stream = server.stream(30);
    let error = "no price ".repeat(50);

    // The large message has room for the subject, but not for the error.
    for (size, kept_error) in [(10, Some(error.trim())), (1024 * 1024 - 100, None)] {
        let config = pull::Config {
            durable_name: Some("pricing".into()),
            filter_subject: "orders.eu".into(),
            ..Default::default()
        };
        stream.with_broker(config.clone(), async |_, _| Ok(()));
        stream.with_client(async |jetstream| {
            let mut headers = HeaderMap::new();
            headers.insert("tenant", "acme");
            let body = vec![b'x'; size].into();
            jetstream.publish_with_headers("orders.eu", headers, body).await?.await?;
            Ok(())
        });

        let letter = stream.with_broker(config, async |broker, orders| {
            let mut messages = Vec::new();
            while messages.is_empty() {
                messages = broker.fetch(1).await?;
            }
            broker.reply(&messages[0], Reply::Dead(&Failure::new(error.trim()))).await?;
            Ok(orders.get_last_raw_message_by_subject("orders.dead").await?)
        });

        let header = |name| letter.headers.get(name).map(|value| value.as_str());
        assert_eq!(letter.payload.len(), size);
        assert_eq!(
            (header("original-subject"), header("tenant")),
            (Some("orders.eu"), Some("acme"))
        );
        assert_eq!(header("error"), kept_error);
    }
}
