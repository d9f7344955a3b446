//! `Batcher`.

mod calls;
mod concurrency;
mod keyed;
mod limits;
mod model;
