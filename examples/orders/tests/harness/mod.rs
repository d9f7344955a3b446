//! Runs a consumer's program against a real broker. Both consumers' tests include this module.

#![allow(clippy::disallowed_methods, reason = "real processes run in real time")]

pub(crate) mod process;
pub(crate) mod scenarios;
