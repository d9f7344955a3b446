use std::time::Duration;

use mtaio::{CancellationToken, DynRuntime, Runtime, RuntimeExt};

use crate::backend::Backend;

/// A background task that prints statistics of the cache.
#[derive(Clone)]
pub struct Statistics {
    rt: DynRuntime,
    backend: Backend,
    stop: CancellationToken,
}

impl Statistics {
    pub(crate) fn new<R: Runtime>(rt: &R, backend: &Backend, stop: &CancellationToken) -> Self {
        Self { rt: DynRuntime::new(rt), backend: backend.clone(), stop: stop.clone() }
    }

    /// Prints a line every minute until the service stops.
    pub async fn print_every_minute(self) {
        let minute = || self.rt.sleep(Duration::from_mins(1));
        while self.stop.run_until_cancelled(minute()).await.is_some() {
            let stats = self.backend.stats();
            println!("cache: {} hits, {} loads", stats.hits, stats.loads);
        }
    }
}
