// Builds a web page within 800 ms, even if its reviews or offers are missing. It fetches the parts
// concurrently, and gives each part its own timeout.
//
// It also needs the `futures` crate.

use std::time::Duration;

use mtaio::time::{Deadline, timeout};
use mtaio_tokio::Tokio;

const BUDGET: Duration = Duration::from_millis(800);

async fn page(rt: &Tokio) -> anyhow::Result<(String, Option<String>, Option<String>)> {
    let parts = async {
        let product = required(rt, BUDGET, "product"); // Its error fails the page.
        let reviews = async { Ok(optional(rt, Duration::from_millis(400), "reviews").await) };
        let offers = async { Ok(optional(rt, Duration::from_secs(2), "offers").await) };
        futures::try_join!(product, reviews, offers)
    };
    // Inside `attach`, each timeout expires no later than the page's deadline. `attach` doesn't
    // cancel the page itself, so only the late parts are missing.
    Deadline::after(rt, BUDGET).attach(parts).await
}

async fn required(rt: &Tokio, limit: Duration, part: &str) -> anyhow::Result<String> {
    timeout(rt, limit, fetch(part)).await?
}

async fn optional(rt: &Tokio, limit: Duration, part: &str) -> Option<String> {
    required(rt, limit, part)
        .await
        .inspect_err(|error| eprintln!("left out {part}: {error:#}"))
        .ok()
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    println!("{:?}", page(&Tokio::current()?).await?); // After 800 ms, without the offers.
    Ok(())
}

/// Your backends.
async fn fetch(part: &str) -> anyhow::Result<String> {
    if part == "offers" {
        tokio::time::sleep(Duration::from_mins(1)).await;
    }
    Ok(format!("the {part}"))
}
