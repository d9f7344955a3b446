//! `PerKey`.

mod clones;
mod full;
mod lookups;
mod quotas;
mod reload;
mod sharing;
mod unsaved;
