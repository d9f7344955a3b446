//! Publishing to a topic, and receiving the message.

use std::collections::HashMap;
use std::sync::LazyLock;

use mtaio::event::Topics;
use mtaio::queue::Overflow;
use tokio::sync::broadcast;

use crate::catalog::Catalog;
use crate::check;
use crate::harness::{Benchmark, TokioHost};

const CAPACITY: usize = 16;

/// Enough that subscribing, which each round does first, hardly counts.
const MESSAGES: u64 = 500_000;

static NAMES: LazyLock<Vec<String>> =
    LazyLock::new(|| Vec::from_iter((0..1_000).map(|number| format!("sensor.{number}.reading"))));

pub(crate) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    for (size, name) in [(1, "`Topics`, 1 topic"), (1_000, "`Topics`, 1000 topics")] {
        catalog.add(name, move || Ok(topics(host, &NAMES[..size])));
    }
}

/// Each topic has one subscriber, and the topics take turns.
fn topics(host: &TokioHost, names: &'static [String]) -> Benchmark {
    let messages = move |count| (0..count).zip(names.iter().enumerate().cycle());

    let ours = host.side(move |count| async move {
        let topics = Topics::new();
        let mut subscribers = Vec::new();
        for name in names {
            subscribers.push(topics.subscribe(name, Overflow::DropOldest(CAPACITY))?);
        }

        for (value, (index, name)) in messages(count) {
            topics.publish(name.as_str(), value).await?;
            let message = subscribers[index].recv().await.ok_or("the topics are closed")?;
            check("as the message", *message, value)?;
        }
        Ok(())
    });

    let theirs = host.side(move |count| async move {
        let mut senders = HashMap::new();
        let mut receivers = Vec::new();
        for name in names {
            let (sender, receiver) = broadcast::channel(CAPACITY);
            senders.insert(name.clone(), sender);
            receivers.push(receiver);
        }

        for (value, (index, name)) in messages(count) {
            senders[name].send(value)?;
            check("as the message", receivers[index].recv().await?, value)?;
        }
        Ok(())
    });
    Benchmark::new(ours).operations(MESSAGES).peer("a map of `broadcast` channels", None, theirs)
}
