// Ships a file or a topic, and commits an offset only once each record has a result.
//
// It also needs the `futures` crate.

use std::time::Duration;

use futures::future::join_all;
use mtaio::batch::BatchWriter;

/// After an error, read from the last committed offset.
async fn store(rows: &BatchWriter<String>, records: &[String], end: u64) -> anyhow::Result<()> {
    // A long run of invalid records takes 30 s, and a call per record. A consumer whose writes have
    // less than twice that time can retry its chunk many times.
    let writes = records.iter().map(|record| rows.write(record.clone(), Duration::from_mins(10)));
    for (record, result) in records.iter().zip(join_all(writes).await) {
        match result {
            Err(error) if error.is_invalid() => eprintln!("skipped: {record}"), // Or save it.
            result => result?,
        }
    }
    commit_offset(end).await
}

async fn commit_offset(_end: u64) -> anyhow::Result<()> {
    Ok(()) // Your broker.
}
