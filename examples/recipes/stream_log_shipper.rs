// Batches the entries of a Redis stream per tenant and by bytes, for a bulk endpoint. Each entry
// has its own outcome, so only the failed entries are resent. It needs mtaio-redis with the
// `streams` feature.
//
// A run makes up to eight concurrent requests, but only one per tenant. An entry is acknowledged
// after its batch's last attempt. A shutdown sends the open batches, and entries that aren't
// written within `drain_within` stay pending. After a crash or a drain timeout, lines that were
// already written can be sent again, so deduplicate them by `id`. A tenant whose requests hang can
// block the other tenants, unless you add a breaker per tenant.
//
// `set_aside` receives each line that the endpoint rejects. If it succeeds, the entry also becomes
// a dead letter of the group, but only `set_aside` gets its error. If it fails, the entry is
// retried, up to `max_attempts`. Omit it if the group's dead letters are all you need.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::anyhow;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Batch, Letter, pipeline};
use mtaio::policy::Retry;
use mtaio::{CancellationToken, GiveUp, Runtime};
use mtaio_redis::stream::{Consumer, Entry, FieldError};

#[derive(Clone)]
struct Line {
    id: String,
    tenant: String,
    text: String,
}

async fn ship(rt: &impl Runtime, logs: &Consumer, stop: &CancellationToken) -> anyhow::Result<()> {
    let shipper = pipeline::<anyhow::Error>()
        .then(decode)
        .skip(|_| true) // A retry can't fix a malformed entry.
        .batch_each(Batch::size(500).within(Duration::from_secs(1)).concurrency(8), write)
        .max_weight(5_000_000, |line| line.text.len())
        .by_key(100, |line| line.tenant.clone())
        .retry(rt, Retry::builder().unless_permanent().build()?)
        // After any other error, the line stays pending, and is retried later.
        .try_dead_letter(set_aside, |error| error.is::<GiveUp>())
        .build()?;

    let run = shipper.serve(rt, logs).until(stop).drain_within(Duration::from_secs(8));
    println!("{} lines shipped", run.await.into_result().flatten_err()?.finished);
    Ok(())
}

async fn decode(entry: Entry) -> Result<Line, FieldError> {
    let id = entry.original_id().to_owned();
    Ok(Line { id, tenant: entry.text("tenant")?.to_owned(), text: entry.text("text")?.to_owned() })
}

async fn write(lines: Vec<Line>) -> Vec<anyhow::Result<()>> {
    let result = |status| match status {
        200..300 => Ok(()),
        429 | 500.. => Err(anyhow!("status {status}")),
        _ => Err(GiveUp::new(format!("status {status}")).into()),
    };
    match post(&lines).await {
        Ok(statuses) => statuses.into_iter().map(result).collect(),
        // If the whole request fails, so does every line.
        Err(error) => lines.iter().map(|_| Err(anyhow!("{error:#}"))).collect(),
    }
}

/// Your bulk request, with a timeout. Returns one status per line.
async fn post(lines: &[Line]) -> anyhow::Result<Vec<u16>> {
    Ok(vec![201; lines.len()])
}

async fn set_aside(letter: Letter<Line, anyhow::Error>) -> anyhow::Result<()> {
    let Line { id, tenant, text } = letter.item;
    let Some(error) = letter.error else {
        return Err(anyhow!("the call panicked, or returned the wrong number of results"));
    };
    Ok(writeln!(io::stderr(), "{id}: {error}: {tenant:?} {text:?}")?) // Your archive.
}
