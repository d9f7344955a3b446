// Mails a digest ten minutes after a user's first notice, or sooner if the digest is full. Open
// batches are in memory, so a crash loses their items. To keep the items, serve them from a job
// queue or a broker.
//
// It also needs the `futures` crate.

use std::time::Duration;

use futures::{Stream, stream};
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Batch, Letter, pipeline};
use mtaio::policy::{Policy, Retry};
use mtaio_tokio::Tokio;

#[derive(Clone)]
struct Notice {
    user: u64,
    text: String,
}

async fn send_digests(rt: Tokio, notices: impl Stream<Item = Notice> + Send) -> anyhow::Result<()> {
    let retry =
        Retry::constant(Duration::from_secs(30)).max_attempts(10).unless_permanent().build()?;
    let policy = Policy::builder(&rt).retry(retry).timeout(Duration::from_secs(30)).build()?;
    let table = policy.clone();
    let keep = async move |letter: Letter<_, _>| {
        table.run(|_attempt| set_aside(&letter)).await.flatten_err()
    };
    let send = async move |digest: Vec<Notice>| {
        policy.run(|_attempt| send_mail(&digest)).await.flatten_err()
    };

    let digests = pipeline::<anyhow::Error>()
        .batch(Batch::size(50).within(Duration::from_mins(10)).concurrency(16), send)
        .by_key(10_000, |notice| notice.user) // With more users, the oldest digest goes out early.
        .max_weight(100_000, |notice| notice.text.len())
        // A digest that fails would be lost, so keep it whatever the error, even in an outage.
        .try_dead_letter(keep, |_| true) // An error of `keep` ends the run.
        .build()?;
    // The notices can't be read again, so a failure must not drop the other users' digests.
    digests.run(&rt, notices).finish_after_failure().await.into_result().flatten_err().map(drop)
}

async fn send_mail(digest: &[Notice]) -> anyhow::Result<()> {
    // Return a `GiveUp` for a bad address. A mail that timed out can arrive twice.
    println!("{} notices for user {}", digest.len(), digest[0].user);
    Ok(())
}

async fn set_aside(letter: &Letter<Vec<Notice>, anyhow::Error>) -> anyhow::Result<()> {
    eprintln!("no digest for user {}: {:?}", letter.item[0].user, letter.error); // Your table.
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let notices = [1, 2, 1].map(|user| Notice { user, text: "You have a new follower.".into() });
    // The end of the source sends all open digests.
    send_digests(Tokio::current()?, stream::iter(notices)).await
}
