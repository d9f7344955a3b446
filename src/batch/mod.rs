//! Turns many small calls into few: batched lookups, background writes and debouncing.
//!
//! A [`BatchWriter`] buffers items, and writes them in batches in the background:
//!
//! ```
//! use std::time::Duration;
//! use mtaio::batch::BatchWriter;
//!
//! async fn insert(rows: Vec<&'static str>) -> std::io::Result<()> {
//!     println!("inserting {rows:?}"); // Your database.
//!     Ok(())
//! }
//!
//! # mtaio_sim::Sim::run(0, |rt| async move {
//! let events = BatchWriter::builder(&rt, 500).build(insert, |_| false)?;
//! events.put("signed up").await?;
//! events.put("logged in").await?;
//! events.shutdown(Duration::from_secs(5)).await?; // Writes both in one call.
//! # anyhow::Ok(())
//! # }).unwrap();
//! ```
//!
//! # Which type
//!
//! | you need | use |
//! | --- | --- |
//! | one query for many callers, each of which waits for its own result | [`Batcher`] |
//! | items written in batches in the background, with retries | [`BatchWriter`] |
//! | a key's newest value saved once it has stopped changing, as in an autosave | [`Debouncer`] |
//!
//! The guide's [Batching] and [Background writes] pages have their defaults and guarantees. To batch
//! or debounce the items of a stream, use [`StreamExt`](crate::stream::StreamExt).
//!
//! [Background writes]: ../../mtaio/guide/background_writes/index.html
//! [Batching]: ../../mtaio/guide/batching/index.html

mod batcher;
mod debouncer;
mod writer;

pub use self::batcher::{Batcher, BatcherBuilder, BatcherCall, BatcherError, BatcherStats};
pub use self::debouncer::{Debouncer, DebouncerBuilder, DebouncerError, DebouncerStats};
pub use self::writer::{BatchWriter, BatchWriterBuilder, BatchWriterStats, FlushError, WriteError};
