// Retries a stage, and passes the items that it rejects to a dead-letter sink.
//
// It also needs the `futures` crate.

use futures::stream;
use mtaio::GiveUp;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Letter, pipeline};
use mtaio::policy::Retry;
use mtaio_tokio::Tokio;

async fn send(address: &'static str) -> anyhow::Result<()> {
    // Your request. Return a `GiveUp` for a bad address, and a plain error for an outage.
    anyhow::ensure!(address.contains('@'), GiveUp::new("the mail server rejected it"));
    Ok(())
}

fn is_invalid(error: &anyhow::Error) -> bool {
    GiveUp::is_in(error.as_ref())
}

async fn set_aside(letter: Letter<&'static str, anyhow::Error>) -> anyhow::Result<()> {
    eprintln!("{}: {:?}", letter.item, letter.error.map(|error| error.to_string())); // Your table.
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let retry = Retry::builder().unless_permanent().build()?; // Stops at a `GiveUp`.
    // If an outage lasts longer than the retries, the run fails. To wait for it to end instead, see
    // `pipeline_import.rs`.
    let mailer = pipeline::<anyhow::Error>().then(send).retry(&rt, retry);
    let mailer = mailer.try_dead_letter(set_aside, is_invalid);

    let addresses = stream::iter(["ada@example.org", "nobody"]);
    let report = mailer.build()?.run(&rt, addresses).await.into_result().flatten_err()?;
    assert_eq!((report.delivered, report.dead_lettered), (1, 1));
    Ok(())
}
