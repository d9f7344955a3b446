//! The services of the corpus, by number.

use crate::Result;
use crate::random::Rng;
use crate::service::Backend::{Cancels, Queues, Rejects, Thrashes};
use crate::service::Event::{
    Flapping, Lasting, LostWorkers, Outage, Pause, Slowdown, Spike, Stall, Steady,
};
use crate::service::Shape::{Even, Exponential, LongTail, Misses, RareSlow, Tail};
use crate::service::{Patience, Service};

/// The size of the corpus. Each further range of this size is a fresh corpus with the same strata.
const GENERATED: u64 = 600;

const FIRST_PINNED: u64 = 10_000;

/// The services that have shown a fault, or that the docs describe. Add one for each fix.
const PINNED: [Service; 4] = [FLAPPING, FEW_SLOW_CALLS, LONG_SLOWDOWN, LONG_SLOWDOWN_WITH_MISSES];

/// A dip that ends early, because a slowdown has passed, must not leave the limit too low.
const FLAPPING: Service = Service {
    workers: 32,
    millis: 100,
    clients: 3,
    is_unequal: false,
    has_late_clients: false,
    shape: Exponential,
    load: 0.8,
    backend: Queues,
    errors: 0.0,
    patience: Patience::Timeout { wait: 5.0, timeout: 50.0 },
    event: Flapping,
    size: 3.0,
    length: 50.0,
    end: 1_800.0,
};

/// A dip that doesn't end early takes minutes, and mistakes the slowdown for a small capacity.
const FEW_SLOW_CALLS: Service = Service {
    workers: 16,
    millis: 1_500,
    clients: 1,
    shape: Tail,
    load: 0.7,
    patience: Patience::Timeout { wait: 0.67, timeout: 5.3 },
    event: Slowdown,
    length: 80.0,
    end: 500.0,
    ..FLAPPING
};

/// Ten minutes of slow calls take the limit so low that its measurements take long.
const LONG_SLOWDOWN: Service = Service {
    workers: 48,
    millis: 200,
    clients: 1,
    shape: LongTail,
    load: 0.65,
    patience: Patience::Timeout { wait: 5.0, timeout: 30.0 },
    event: Slowdown,
    size: 50.0,
    length: 3_000.0,
    end: 10_000.0,
    ..FLAPPING
};

/// A higher minimum speeds up the recovery of the service above, but delays this one's.
const LONG_SLOWDOWN_WITH_MISSES: Service = Service { shape: Misses, ..LONG_SLOWDOWN };

pub(crate) fn service(number: u64) -> Result<Service> {
    let Some(index) = number.checked_sub(FIRST_PINNED) else { return Ok(generate(number)) };
    let end = FIRST_PINNED + PINNED.len() as u64;
    let service = PINNED.get(index as usize).copied();
    Ok(service.ok_or(format!("got the service {number}, expected a number below {end}"))?)
}

/// Any change to the order of the draws changes every service.
fn generate(number: u64) -> Service {
    let rng = &mut Rng::new(number, u64::MAX);
    let (workers, millis, end) = match number % GENERATED {
        ..240 => (rng.pick(&[4, 8, 16]), rng.pick(&[20, 100, 1_000]), 3_000.0),
        240..480 => (rng.pick(&[32, 64, 100]), rng.pick(&[50, 200, 1_000]), 1_500.0),
        _ => (rng.pick(&[200, 400, 1_000]), rng.pick(&[200, 200, 1_000]), 800.0),
    };
    let wait = rng.pick(&[0.0, 1.0, 5.0]);
    let timeout = rng.pick(&[10.0, 30.0, 100.0]);

    // Each event meets each number of clients equally often.
    let events =
        [Steady, Steady, Slowdown, Lasting, Flapping, Spike, Outage, Pause, Stall, LostWorkers];
    let event = events[number as usize % events.len()];
    let clients = [1, 3, 20, 100][number as usize / events.len() % 4];

    Service {
        workers,
        millis,
        clients,
        is_unequal: rng.unit() < 0.5 && clients > 1,
        has_late_clients: rng.unit() < 0.33 && clients > 1,
        shape: rng.pick(&[Even, Tail, Tail, LongTail, Exponential, Misses, RareSlow]),
        load: rng.pick(&[0.3, 0.5, 0.65, 0.8, 0.9, 1.2, 2.0, 3.0]),
        backend: rng.pick(&[Queues, Cancels, Thrashes, Rejects]),
        errors: rng.pick(&[0.0, 0.0, 0.0, 0.015]),
        patience: if rng.unit() < 0.25 {
            Patience::Deadline(timeout)
        } else {
            Patience::Timeout { wait, timeout }
        },
        event,
        size: rng.pick(&[2.0, 3.0, 4.0]),
        length: rng.pick(&[20.0, 50.0, 100.0]),
        end,
    }
}
