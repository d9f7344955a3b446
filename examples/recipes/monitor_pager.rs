// Delivers alerts through an outage of the paging service, by retrying inside the handler. The
// handler gets one alert at a time, so the alerts arrive in order. If it returns an error, the
// alert is logged, and counted in `stats().failed`.
//
// Alerts wait in memory, so a restart loses them. If more than 1,024 are waiting, the oldest is
// dropped. An alert can arrive twice if its request has timed out.

use std::time::Duration;

use mtaio::error::FlattenErr;
use mtaio::monitor::{Alert, Monitor, MonitorBuilder, Severity};
use mtaio::policy::{Policy, Retry};
use mtaio_tokio::Tokio;

/// Your paging service. Return a `GiveUp` for a page that can never be sent, or it blocks
/// all later ones.
async fn send_page(text: String) -> anyhow::Result<()> {
    println!("{text}");
    Ok(())
}

fn monitor_with_pager(rt: &Tokio) -> anyhow::Result<MonitorBuilder> {
    let retry = Retry::builder()
        .unlimited_attempts()
        .max_retry_after(Duration::from_secs(3_600)) // A `RetryAfter` above this discards the page.
        .unless_permanent()
        .build()?;
    let page =
        Policy::builder(rt).retry(retry).timeout(Duration::from_secs(10)).build()?.wrap(send_page);

    // Unlike its `message`, an alert's text says whether it is firing or resolved.
    Ok(Monitor::builder(rt)
        .on_alert(async move |alert: &Alert| page(alert.to_string()).await.flatten_err()))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // Add your registry and rules first.
    let monitor = monitor_with_pager(&Tokio::current()?)?.start()?;
    monitor.alert(Severity::Critical, "the database is down");
    monitor.shutdown().await;
    assert_eq!(monitor.stats().failed, 0);
    Ok(())
}
