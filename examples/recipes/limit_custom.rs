// A limiter of your own, which wraps an existing limiter and lets it do the waiting. It works in
// policies, `acquire_all` and `wrap`, like any built-in limiter.

use mtaio::limit::{AcquireError, ConcurrencyLimiter, Limiter, Permit, TryAcquireError};

/// Limits the bytes in flight, and charges each call for its headers too.
struct InFlight(ConcurrencyLimiter);

const HEADERS: u32 = 512;

impl Limiter for InFlight {
    type Permit<'a> = Permit<'a>;

    fn try_acquire_many(&self, bytes: u32) -> Result<Permit<'_>, TryAcquireError> {
        self.0.try_acquire_many(bytes.saturating_add(HEADERS))
    }

    async fn acquire_many(&self, bytes: u32) -> Result<Permit<'_>, AcquireError> {
        self.0.acquire_many(bytes.saturating_add(HEADERS)).await
    }

    fn refund(&self, permit: Permit<'_>, _bytes: u32) {
        drop(permit);
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let uploads = InFlight(ConcurrencyLimiter::new(&mtaio_tokio::Tokio::current()?, 2_000)?);
    let _first = uploads.acquire_many(1_000).await?;
    assert!(uploads.try_acquire_many(1).is_err());
    Ok(())
}
