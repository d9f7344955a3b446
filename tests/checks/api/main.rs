//! The public API as a whole: error conversions, limits on sizes, and invalid settings.

mod from_python;
mod guard_types;
mod long_names;
mod sizes;
mod thread_exit;
mod unpolled;

// The tests of three small modules.
#[path = "../../components/callback/mod.rs"]
mod callback;
#[path = "../../components/config/mod.rs"]
mod config;
#[path = "../../components/error/mod.rs"]
mod error;
