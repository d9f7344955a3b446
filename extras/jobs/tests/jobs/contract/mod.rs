//! The contract between a queue and its store, for our stores and third-party ones.

mod chunks;
mod conformance;
mod costs;
pub(crate) mod custom;
mod every_store;
mod planted_bugs;
mod stored_values;
