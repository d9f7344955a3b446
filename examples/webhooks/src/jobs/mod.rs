//! The kinds of job. Each has a type, its settings and a handler, and is registered here once.

mod broadcast;
mod delivery;
mod notices;
mod ping;
mod replay;

use std::time::Duration;

use mtaio::Runtime;
use mtaio::settings::ServiceSettings;
use mtaio_jobs::Jobs;
use mtaio_jobs::store::JobStore;

pub use self::broadcast::{Broadcast, Recipient};
pub use self::delivery::Delivery;
pub use self::notices::{Alert, Digest};
pub use self::ping::Ping;
pub use self::replay::Replay;
use crate::{AnyError, Webhooks};

pub(crate) fn register(
    rt: &impl Runtime,
    settings: &ServiceSettings,
    store: impl JobStore,
) -> Result<Jobs<Webhooks>, AnyError> {
    let limit = settings.rate_limit("customer")?;
    let (rate, burst) = (limit.rate, limit.burst);
    let jobs = Jobs::<Webhooks>::builder(rt, store)
        .defaults(|queue| queue.timeout(Duration::from_mins(5)).snooze_when_rejected())
        .register(delivery::send)
        // Each customer is a group. The store enforces its rate, so the rate holds over all replicas, and a delivery that
        // waits for it holds no worker.
        .configure::<Delivery>(move |queue| queue.rate_per_group(rate).burst_per_group(burst))
        .on_dead(delivery::raise_alert)
        .register(broadcast::fan_out)
        .register(ping::send)
        .register(replay::retry_dead)
        .register(notices::alert)
        .register(notices::digest);
    Ok(jobs.build()?)
}
