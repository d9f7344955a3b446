//! Runs mtaio in browsers, web workers, Node and Cloudflare Workers.
//!
//! [`Web`] implements [`Runtime`](mtaio_runtime::Runtime) on the `wasm32-unknown-unknown` target,
//! with `wasm-bindgen`.
//!
//! ```no_run
//! use std::time::Duration;
//! # use mtaio_runtime as mtaio;
//! use mtaio::RuntimeExt;
//! use mtaio_web::Web;
//! use wasm_bindgen::prelude::*;
//!
//! /// Runs when the module is loaded.
//! #[wasm_bindgen(start)]
//! fn start() {
//!     let task = Web.spawn(async {
//!         Web.sleep(Duration::from_millis(10)).await;
//!         // Later.
//!     });
//!     task.detach();
//! }
//! ```
//!
//! A future that awaits a promise isn't `Send`. Wrap it in [`local`]. The guide's [Runtimes] page
//! links to an example with a cache and a policy.
//!
//! # Differences from native runtimes
//!
//! - **The runtime** is always `&Web`, and needs no startup or shutdown.
//! - **Node exits** once no timer is pending. A cache's `maintain_every` therefore keeps Node
//!   running. An idle limiter also keeps Node running, for up to its `max_wait`, because the
//!   limiter keeps its timer for the next call.
//! - **Browsers clamp timers** to at least 4 ms. Give a rate limiter a burst of at least the number
//!   of calls that its rate allows in 4 ms.
//! - **There is one thread**, even with `+atomics`. `rt.unblock(f)` blocks that thread while `f`
//!   runs.
//! - **Tasks yield to the event loop** every 10 ms, provided they reach an `await`, so timers,
//!   input and rendering keep working. An exported `async fn` doesn't yield in this way, so move
//!   long work into `Web.spawn(..).await`.
//! - **Hidden pages** throttle timers to once a second, or even once a minute. This also delays
//!   tasks that have yielded to the event loop.
//! - **System sleep** can stop the clock, so cache entries live longer.
//! - **There are no files**, so parse settings from a string.
//!
//! Test your logic in the simulator. Only code that calls JavaScript needs a browser.
//!
//! # Cloudflare Workers
//!
//! Concurrent requests share your `static`s. But when a request ends, its timers stop, and its
//! futures are never dropped. Also, if one request wakes another request's future, that future
//! continues as part of the request that woke it. The future then stops when *that* request ends.
//!
//! Requests can share:
//!
//! - a cache's `get_or_load`, if you resume through a promise, as `TtlCache::get_or_load`
//!   describes;
//! - policies with retries and timeouts;
//! - limiters that never queue: call `try_acquire`, or set `max_waiting(0)` on a
//!   `ConcurrencyLimiter`.
//!
//! Requests can't share:
//!
//! - **limiters that queue.** A waiting call that stops with its request keeps its permit, so all
//!   later requests can fail;
//! - **background refreshes**, such as `refresh_ahead`. A refresh that stops with its request
//!   blocks loads of its key for `load_patience` (60 s);
//! - **a `Batcher`**, whose batch runs in one caller's request.
//!
//! A request's sleeps share timers, so the platform's limit of 10,000 timers per request doesn't
//! limit the number of sleeps. Sleeps that are pending when their request ends can delay other
//! sleeps by up to 100 ms.
//!
//! # Panics
//!
//! On this target, a panic aborts by default and throws a JavaScript exception. Other tasks,
//! timers, policies and caches keep working, but nothing that the panicking task owned is dropped:
//!
//! - Code that awaits the task waits until its timeout or deadline.
//! - The task's permits, queue positions and cache loads are never released, although
//!   `load_patience` ends a stuck load.
//! - The task's deadline can stay in effect until the next task runs. If an exported function is
//!   called before then, that deadline can make the function time out.
//! - If a closure passed to a cache's `with`, `update`, `retain` or `get_or_insert_with` panics,
//!   every later use of that cache panics.
//!
//! Return errors instead, and treat a panic as fatal to the page or worker.
//!
//! Catching panics, as in `JoinError::Panicked`, requires a nightly compiler,
//! `RUSTFLAGS=-Cpanic=unwind` and `cargo build -Z build-std=std,panic_unwind`. `wasm-bindgen` then
//! requires exported futures to be `UnwindSafe`, as is any future that only awaits a task.
//!
//! # Other targets
//!
//! The crate compiles on every target, but only works in a JavaScript host.
//!
//! [Runtimes]: ../mtaio/guide/runtimes/index.html#browsers-and-node

#![cfg_attr(docsrs, feature(doc_cfg))]

mod exception;
mod js;
mod local;
mod origin;
mod panics;
mod runtime;
mod sleep;
mod tasks;
mod timers;

pub use exception::Exception;
pub use local::{Local, local};
pub use runtime::Web;
pub use sleep::WebSleep;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
