//! The file store: its formats, and what it does after crashes and disk failures.

mod file_load;
pub(crate) mod files;
mod formats;
mod full_disk;
mod kill;
mod kill_steps;
mod marks;
mod power_cuts;
mod recover;
mod upgrades;
