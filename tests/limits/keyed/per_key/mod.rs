//! `PerKey`.

mod lookups;
mod quotas;
mod reload;
mod sharing;
