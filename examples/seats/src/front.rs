use std::time::Duration;

use mtaio::limit::{Rate, RateLimiter};
use mtaio::{ConfigError, Runtime};

/// The limits that every request passes first: a timeout and a rate limit. A request that exceeds
/// the rate waits briefly, or gets status 429.
///
/// There is no limit on concurrent requests here. Most requests are answered from the cache and
/// need no scarce resource. The concurrency limit protects the store, behind the cache (see
/// [`Backend`](crate::Backend)). In front of the cache it would reject requests whose response is
/// cached.
#[derive(Clone)]
pub struct Front {
    /// The rate limit.
    pub rate: RateLimiter,
}

impl Front {
    /// The route of all requests in the metrics.
    pub const ROUTE: &'static str = "/seats/{tailnum}";

    /// The request timeout.
    pub const LIMIT: Duration = Duration::from_millis(450);

    /// Creates the limits on `rt`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a setting is invalid, which would be a bug in this example.
    pub fn new<R: Runtime>(rt: &R) -> Result<Self, ConfigError> {
        Ok(Self { rate: RateLimiter::new(rt, Rate::per_second(200)?, 20)? })
    }
}
