//! A web page and a JSON API for the operators of job queues.
//!
//! **[`Admin`] does no authentication.** Put it behind your own, or serve it on a private port.

mod actions;
mod builder;
mod bulk;
mod filters;
mod json;
mod page;
mod queries;
mod reply;
mod route;
mod schedules;
mod service;

pub use self::builder::AdminBuilder;
pub use self::service::Admin;
