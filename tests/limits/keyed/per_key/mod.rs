//! `PerKey`.

mod clones;
mod lookups;
mod quotas;
mod reload;
mod sharing;
mod unsaved;
