//! The summary of all flights.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};

use super::flight::Status;
use super::pipeline::Enriched;

/// Counts and sums are integers, so they don't depend on the order of the flights, which differs
/// between runtimes.
#[derive(Default, Serialize)]
pub struct Summary {
    /// The rows that were well-formed: departed and cancelled flights.
    pub rows: u64,
    pub carriers: BTreeMap<String, Carrier>,
}

#[derive(Default, Serialize)]
pub struct Carrier {
    /// `None` (`null` in JSON) if the airlines table has no such carrier.
    pub name: Option<String>,
    /// Departed flights. The fields after `cancelled` refer to them.
    pub flights: u64,
    pub cancelled: u64,
    #[serde(rename = "mean_dep_delay")]
    pub dep_delay: Mean,
    pub delayed_60: u64,
    pub seats: u64,
    pub unknown_plane: u64,
}

/// A sum and a count, for a mean.
#[derive(Clone, Copy, Default)]
pub struct Mean {
    sum: i64,
    count: u32,
}

impl Summary {
    pub fn add(&mut self, Enriched { flight, airline, aircraft, .. }: Enriched) {
        self.rows += 1;
        let carrier = self.carriers.entry(flight.carrier.clone()).or_default();
        carrier.name = airline;
        let Status::Departed { delay, .. } = flight.status else {
            carrier.cancelled += 1;
            return;
        };
        carrier.flights += 1;
        carrier.dep_delay.add(delay);
        carrier.delayed_60 += u64::from(delay >= 60);
        match aircraft {
            Some(aircraft) => carrier.seats += u64::from(aircraft.seats),
            None => carrier.unknown_plane += 1,
        }
    }
}

impl Summary {
    /// The number of departed flights if none of them has a known aircraft.
    pub fn without_aircraft(&self) -> Option<u64> {
        let flights = self.carriers.values().map(|carrier| carrier.flights).sum();
        let unknown: u64 = self.carriers.values().map(|carrier| carrier.unknown_plane).sum();
        (flights > 0 && unknown == flights).then_some(flights)
    }
}

impl Mean {
    fn add(&mut self, value: i32) {
        self.sum += i64::from(value);
        self.count += 1;
    }

    /// The mean to 6 decimal places, or `None` (`null` in JSON) if there are no values.
    pub fn value(self) -> Option<f64> {
        let mean = self.sum as f64 / f64::from(self.count);
        (self.count > 0).then(|| (mean * 1e6).round() / 1e6)
    }
}

impl Serialize for Mean {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.value().serialize(serializer)
    }
}
