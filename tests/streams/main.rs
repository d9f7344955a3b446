//! Stream operators and pipelines.

mod operators;
mod pipeline;
