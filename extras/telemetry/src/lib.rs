//! Bridges `mtaio`'s metrics into the metrics library that your application already uses, and so into its exporters.
//!
//! | Cargo feature | adds |
//! | --- | --- |
//! | `metrics` | `MetricsBridge`, which exports to the [`metrics`](https://docs.rs/metrics) facade |
//! | `opentelemetry` | `OpenTelemetryBridge`, which exports to an [`opentelemetry`](https://docs.rs/opentelemetry) meter |
//! | `sysinfo` | `Sysinfo`: system metrics on macOS and Windows |
//!
//! Both bridges take a [`Registry`](mtaio::monitor::Registry). Counters and gauges are read when they are needed, and
//! histograms forward each value as it is recorded. A registry can have at most one bridge.
//!
//! The crate contains no exporter and links no runtime. You don't need it for Prometheus:
//! [`Registry::render`](mtaio::monitor::Registry::render) returns the text for a scrape.
//!
//! # Examples
//!
//! Export a registry through OpenTelemetry:
//!
//! ```
//! use mtaio::monitor::Registry;
//! use mtaio_telemetry::OpenTelemetryBridge;
//! use opentelemetry::metrics::MeterProvider;
//! use opentelemetry_sdk::metrics::SdkMeterProvider;
//!
//! fn main() -> Result<(), mtaio::ConfigError> {
//!     let registry = Registry::new();
//!     let logins = registry.counter("logins_total", "Successful logins.")?;
//!
//!     let provider = SdkMeterProvider::builder().build(); // With your exporter.
//!     let _bridge = OpenTelemetryBridge::new(&registry, &provider.meter("shop"))?;
//!
//!     logins.inc(); // The next export includes this.
//!     Ok(())
//! }
//! ```

#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "metrics")]
mod facade;
#[cfg(feature = "opentelemetry")]
mod otel;
#[cfg(feature = "sysinfo")]
mod system;
#[cfg(feature = "metrics")]
mod totals;

#[cfg(feature = "metrics")]
pub use self::facade::MetricsBridge;
#[cfg(feature = "opentelemetry")]
pub use self::otel::OpenTelemetryBridge;
#[cfg(feature = "sysinfo")]
pub use self::system::Sysinfo;

#[cfg(all(doctest, feature = "metrics", feature = "opentelemetry"))]
#[doc = include_str!("../README.md")]
struct Readme;
