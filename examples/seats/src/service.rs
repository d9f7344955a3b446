use http::StatusCode;
use mtaio::monitor::Page;
use mtaio::{CancellationToken, ConfigError, EventEmitter, ResourceScope, Runtime};
use mtaio_http::server::Rejection;

use crate::backend::Backend;
use crate::front::Front;
use crate::metrics::Metrics;
use crate::reply::{self, Reply};
use crate::statistics::Statistics;
use crate::store::Store;

/// The service without its sockets. Clones share everything.
#[derive(Clone)]
pub struct Service {
    /// The limits that every request passes first.
    pub front: Front,
    /// The metrics.
    pub metrics: Metrics,
    /// Shows the service in a browser.
    pub page: Page,
    /// Sends alerts and changes of aircraft.
    pub emitter: EventEmitter,
    /// The database.
    pub store: Store,
    backend: Backend,
}

impl Service {
    /// Opens the service on `rt`. `scope` closes resources in reverse order, so add the server
    /// after this call: then no requests arrive while the service closes.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a setting is invalid, which would be a bug in this example.
    pub fn open<R: Runtime>(rt: &R, scope: &ResourceScope) -> Result<Self, ConfigError> {
        let service = Self::new(rt, Store::new(rt))?;
        scope.add_with("cache", service.backend.clone(), async |backend| {
            let stats = backend.stats();
            println!("cache: {} hits, {} loads", stats.hits, stats.loads);
        });
        let monitor = service.metrics.watched(rt, &service.emitter)?;
        let page = service.page.clone().monitor(&monitor);
        scope.add("monitor", monitor);
        Ok(Self { page, ..service })
    }

    /// Creates the service over this store, without a monitor.
    ///
    /// # Errors
    ///
    /// Same as [`open`](Self::open).
    pub fn new<R: Runtime>(rt: &R, store: Store) -> Result<Self, ConfigError> {
        let (emitter, front) = (EventEmitter::new(), Front::new(rt)?);
        let backend = Backend::new(rt, &store, &emitter)?;
        let metrics = Metrics::new(&front, &backend)?;
        let page = Page::new(rt, "seats", &metrics.registry);
        Ok(Self { front, metrics, page, emitter, store, backend })
    }

    /// Returns the background task that prints statistics until `stop` is cancelled.
    pub fn statistics<R: Runtime>(&self, rt: &R, stop: &CancellationToken) -> Statistics {
        Statistics::new(rt, &self.backend, stop)
    }

    /// Returns the seats of an aircraft.
    pub async fn seats(&self, tailnum: &str) -> Reply {
        let seats = self.backend.seats(tailnum).await;
        seats.map_or_else(|error| reply::unavailable(&error), reply::seats)
    }

    /// The number of in-flight calls to the store.
    pub(crate) fn calls(&self) -> u64 {
        self.backend.calls()
    }

    /// Changes the seats of an aircraft.
    pub async fn change(&self, tailnum: &str, seats: &str) -> Reply {
        match seats.trim().parse() {
            Ok(seats) => {
                let changed = self.backend.change(tailnum, seats).await;
                changed.map_or_else(|error| Rejection::from(&error).into_response(), reply::seats)
            }
            Err(_) => reply::status(StatusCode::BAD_REQUEST),
        }
    }
}
