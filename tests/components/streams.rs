//! Stream operators and pipelines.

mod pipeline;
mod stream;
