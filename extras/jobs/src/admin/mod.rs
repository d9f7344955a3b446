//! A web page and a JSON API for the operators of job queues.
//!
//! [`Admin`] needs a [password](AdminBuilder::password) or [your own check](AdminBuilder::authorize).
//!
#![doc = include_str!("routes.md")]
#![doc = include_str!("json.md")]

mod access;
mod actions;
mod audit;
mod builder;
mod bulk;
mod filters;
mod json;
mod overview;
mod page;
mod parameters;
mod plan;
mod queries;
mod reply;
mod route;
mod schedules;
mod service;

pub use self::builder::AdminBuilder;
pub use self::service::Admin;
