//! Numbers from one task to another through a queue with room for 1,024.

use std::sync::Arc;

use mtaio::queue::Queue;

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Target, TokioHost};

const ROOM: usize = 1_024;
const ITEMS: u64 = 100_000;

pub(super) fn list<'a>(catalog: &mut Catalog<'a>, hosts: &'a [TokioHost; 2]) {
    for host in hosts {
        catalog.add(format!("queue, one to one, {}", host.name), || Ok(one_to_one(host)));
    }
}

fn one_to_one(host: &TokioHost) -> Benchmark {
    let ours = host.side(async |items| {
        let queue = Arc::new(Queue::bounded(ROOM)?);
        let receiving = Arc::clone(&queue);
        let received = tokio::spawn(async move {
            let mut sum = 0;
            while let Ok(item) = receiving.get().await {
                sum += item;
            }
            sum
        });
        let sending = tokio::spawn(async move {
            for item in 0..items {
                queue.put(item).await?;
            }
            queue.close();
            Outcome::Ok(())
        });
        sending.await??;
        complete(received.await?, items)
    });
    let async_channel = host.side(async |items| {
        let (sender, receiver) = async_channel::bounded(ROOM);
        let received = tokio::spawn(async move {
            let mut sum = 0;
            while let Ok(item) = receiver.recv().await {
                sum += item;
            }
            sum
        });
        let sending = tokio::spawn(async move {
            for item in 0..items {
                sender.send(item).await?;
            }
            Outcome::Ok(())
        });
        sending.await??;
        complete(received.await?, items)
    });
    let tokio = host.side(async |items| {
        let (sender, mut receiver) = tokio::sync::mpsc::channel(ROOM);
        let received = tokio::spawn(async move {
            let mut sum = 0;
            while let Some(item) = receiver.recv().await {
                sum += item;
            }
            sum
        });
        let sending = tokio::spawn(async move {
            for item in 0..items {
                sender.send(item).await?;
            }
            Outcome::Ok(())
        });
        sending.await??;
        complete(received.await?, items)
    });
    Benchmark::new(ours)
        .operations(ITEMS)
        .peer("async-channel", Some(Target::Wall(1.0)), async_channel)
        .peer("tokio mpsc", None, tokio)
}

/// Checks that every item came once.
fn complete(sum: u64, items: u64) -> Outcome {
    let expected = items * (items - 1) / 2;
    if sum == expected { Ok(()) } else { Err(format!("a sum of {sum}, not {expected}").into()) }
}
