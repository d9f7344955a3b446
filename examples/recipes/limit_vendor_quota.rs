// A vendor accepts 10 text messages in any second, and its `Retry-After` applies to the whole
// account. A message is stale if it can't be sent within 30 s.
//
// The program sets a deadline only on the wait for the limiter. A policy's deadline would also
// cancel a request in flight, and you wouldn't know whether the message was sent.

use std::time::Duration;

use mtaio::limit::{Metered, Window, WindowLimiter};
use mtaio::time::{Deadline, timeout};
use mtaio::{ConfigError, Runtime, RuntimeExt};

enum Reply {
    Sent,
    RetryAfter(Duration),
}

fn quota(rt: &impl Runtime) -> Result<WindowLimiter, ConfigError> {
    // The extra 10 ms allow for requests that reach the vendor closer together than they left.
    WindowLimiter::new(rt, Window::Sliding(Duration::from_millis(1_010)), 10)
}

/// The task outlasts the caller and its deadline, so that no `Retry-After` is missed.
async fn send(rt: &impl Runtime, quota: &WindowLimiter, text: &str) -> anyhow::Result<()> {
    let task = rt.spawn_isolated(deliver(rt.clone(), quota.clone(), text.to_owned()));
    task.detach_on_drop().await?
}

async fn deliver(rt: impl Runtime, quota: WindowLimiter, text: String) -> anyhow::Result<()> {
    let stale = Deadline::after(&rt, Duration::from_secs(30));
    // A deadline alone only ends a wait, and there may be none.
    while !stale.has_passed(&rt) {
        stale.run(&rt, quota.acquire()).await??;
        // Errors and timeouts aren't retried, since the text may have gone out.
        match timeout(&rt, Duration::from_secs(10), post(&text)).await?? {
            Reply::Sent => return Ok(()),
            // Pauses every caller, for up to an hour.
            Reply::RetryAfter(delay) => quota.pause_for(delay),
        }
    }
    anyhow::bail!("the text could not be sent within 30 s")
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = mtaio_tokio::Tokio::current()?;
    let quota = quota(&rt)?;

    send(&rt, &quota, "Your code is 1234").await?;
    assert!(send(&rt, &quota, "Sale: 20% off").await.is_err()); // Throttled for too long.
    Ok(())
}

async fn post(text: &str) -> anyhow::Result<Reply> {
    // Your request.
    Ok(if text.starts_with("Sale") {
        Reply::RetryAfter(Duration::from_mins(1))
    } else {
        Reply::Sent
    })
}
