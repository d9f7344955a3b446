//! Gives a promoted [lone load](super::lone) its flight.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use mtaio_runtime::Instant;

use super::single_flight::Flight;
use crate::sync::lock;

/// Where a shard's table and the caller of a promoted load get the same flight, by the load's
/// number. It has its own lock, because the caller can't always lock the shard.
pub(crate) type Promotions<V> = Mutex<BTreeMap<u64, Arc<Flight<V>>>>;

/// The table and the caller each call this once. The first leaves the flight for the second.
#[cold]
pub(super) fn flight_of<V>(promotions: &Promotions<V>, hash: u32, number: u64) -> Arc<Flight<V>> {
    // A plain cache has no tags, so the number of their invalidations doesn't matter.
    let new = || Arc::new(Flight::new(hash, 0, Some(Instant::ZERO)));
    let mut left = lock(promotions);
    left.remove(&number).unwrap_or_else(|| Arc::clone(left.entry(number).or_insert_with(new)))
}
