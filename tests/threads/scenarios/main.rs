//! Each scenario uses the public API from two to four threads. See README.md.

mod batch_writer;
mod breaker;
mod cache;
mod cache_invalidation;
mod cancellation;
mod debouncer;
mod distributed_cache;
mod emitter;
mod endpoints;
mod executor;
mod harness;
mod keyed;
mod layered_cache;
mod lease;
mod limit;
mod observable;
mod pipeline;
mod policy;
mod queue;
mod redis_limit;
mod serve;
mod stream;
mod supervisor;
mod task;
mod timeout;
mod topics;
