//! Metrics of mtaio, read through other libraries.

#![cfg(all(feature = "metrics", feature = "opentelemetry"))]
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a test may fail")]

mod exporter;
mod facade;
mod late;
mod otel;
mod recorder;
mod restarts;
#[cfg(all(feature = "sysinfo", target_os = "linux"))]
mod system;
