//! Reactive values and maps: read the current state, wait for the next change, or receive every change.
//!
//! ```
//! use mtaio::observable::Observable;
//!
//! # mtaio_sim::Sim::run(0, |_rt| async move {
//! let celsius = Observable::new(20.0);
//! let fahrenheit = celsius.map(|celsius| celsius * 1.8 + 32.0);
//! let mut watch = fahrenheit.watch();
//! celsius.set(100.0);
//! assert_eq!(watch.changed().await.as_deref(), Some(&212.0));
//! # });
//! ```
//!
//! An observable doesn't need a runtime. It works on any runtime, and across runtimes. It keeps no history, and is
//! local to the process.
//!
//! | goal | method |
//! | --- | --- |
//! | read the current value | [`get`](Observable::get), [`latest`](Observable::latest) |
//! | wait for a newer value; values in between may be skipped | [`watch`](Observable::watch) |
//! | wait until the value satisfies a condition | [`Watch::wait_for`] |
//! | receive every change, or a notice that some were missed | [`changes`](Observable::changes) |
//! | compute a value from others and keep it up to date | [`map`](Observable::map), [`zip`](Observable::zip) |
//! | apply several changes atomically | [`transaction`](Observable::transaction) |
//! | observe the entries of a map | [`ObservableMap`] |
//!
//! Setting a value never waits for its readers. To call handlers for events of several kinds, use an
//! [`EventEmitter`](crate::event::EventEmitter). To hand each item to one consumer, use a
//! [`Queue`](crate::queue::Queue).
//!
//! Values are replaced rather than modified in place, so your code doesn't run under a lock. There
//! are two exceptions. The `Ord` impl of an [`ObservableMap`]'s keys runs under the map's lock.
//! Wakers also run under a lock, because subscribers wait in an `event-listener` list. A custom
//! waker may read, set and subscribe, but it must not panic, and it must not poll or drop a waiting
//! subscription.

mod changes;
mod map;
mod state;
mod value;

pub use self::changes::{Changes, MapChanges, Watch};
pub use self::map::{MapTransaction, ObservableMap};
pub use self::state::{Change, MapChange};
pub use self::value::{Conflict, Derived, Observable, ObservableStats, Transaction};
