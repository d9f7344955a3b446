// Passes a function that recognizes permanent errors to `give_up_if`. That works for another
// crate's errors, for your own enum, and for `anyhow::Error`.

use std::io::{self, ErrorKind};

use mtaio::policy::{Policy, give_up_if};
use mtaio_tokio::Tokio;

fn is_missing(error: &io::Error) -> bool {
    error.kind() == ErrorKind::NotFound
}

fn policy(rt: &Tokio) -> Policy<io::Error> {
    Policy::standard(rt, give_up_if(is_missing))
}

async fn load(policy: &Policy<io::Error>, name: &str) -> anyhow::Result<Option<String>> {
    match policy.run(|_attempt| download(name)).await {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.failed().is_some_and(is_missing) => Ok(None),
        // anyhow's `{:#}` prints the cause of this error twice, so log it with `with_causes`.
        Err(error) => Err(error.into()), // No `flatten_err`: an `io::Error` converts as it is.
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let policy = policy(&Tokio::current()?);
    println!("{:?}", load(&policy, "prices.csv").await?);
    Ok(())
}

/// Your storage client.
async fn download(name: &str) -> io::Result<String> {
    if name == "prices.csv" { Ok("tea,4".to_owned()) } else { Err(ErrorKind::NotFound.into()) }
}
