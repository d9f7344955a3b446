//! The protocol, independent of any connection: RESP, replies, commands and scripts.

#[doc(hidden)]
pub mod commands;
pub(crate) mod error;
#[cfg(feature = "jobs")]
pub(crate) mod listener;
pub(crate) mod reply;
pub(crate) mod resp;
pub(crate) mod script;
mod sha1;
