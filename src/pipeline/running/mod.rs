//! A run from start to end: setting up the stages, taking items, and stopping.

mod body;
pub(super) mod gate;
pub(super) mod intake;
pub(super) mod lifecycle;
pub(super) mod output;
pub(super) mod run;
pub(super) mod stop;
