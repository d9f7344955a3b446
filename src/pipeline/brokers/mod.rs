//! Turns a message broker's client into a source.

pub(super) mod broker;
pub(super) mod builder;
mod client;
mod delivery;
mod fetch;
pub(super) mod receipt;
mod renew;
mod settings;
mod size;
pub(super) mod source;
pub(super) mod stats;
