// Serves urgent calls before background ones. Limiters have no priorities. Instead, background
// calls join the queue one at a time. An urgent call then waits behind at most one background call,
// and background work still uses all spare capacity. It needs the `futures` crate.
//
// An urgent call doesn't interrupt running calls. To keep some permits free for urgent calls, hold
// the `background` permit for the whole call. Then give `background` a lower limit than `permits`.
//
// If callers have a timeout, give both limiters a `max_wait`.

use mtaio::limit::{ConcurrencyLimiter, LimiterExt};
use mtaio::{ConfigError, Runtime};

struct Database {
    permits: ConcurrencyLimiter,
    background: ConcurrencyLimiter,
}

impl Database {
    fn new(rt: &impl Runtime) -> Result<Self, ConfigError> {
        // Any limit works, and so does a `RateLimiter`.
        let permits = ConcurrencyLimiter::new(rt, 2)?;
        Ok(Self { permits, background: ConcurrencyLimiter::new(rt, 1)? })
    }

    async fn query(&self, name: &str, is_urgent: bool) -> anyhow::Result<()> {
        let _permit = if is_urgent {
            self.permits.acquire().await?
        } else {
            // Holds `background` only while it waits.
            self.background.run(self.permits.acquire()).await??
        };
        execute(name).await
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let database = Database::new(&mtaio_tokio::Tokio::current()?)?;

    // The checkout arrives after ten exports, but runs fourth: two are running, and one is queued.
    let exports = futures::future::try_join_all((0..10).map(|_| database.query("export", false)));
    futures::try_join!(exports, database.query("checkout", true))?;
    Ok(())
}

async fn execute(name: &str) -> anyhow::Result<()> {
    println!("running the {name}");
    tokio::time::sleep(std::time::Duration::from_millis(10)).await; // Your query, with a timeout.
    Ok(())
}
