use std::fmt;
use std::sync::{Arc, Weak};

use futures_util::future::OptionFuture;
use mtaio_runtime::Coop;

use super::registry::{Entry, Registry};

/// The order in which handlers are called: by descending priority, then by registration.
///
/// # Examples
///
/// A check runs ahead of a handler that was registered before it:
///
/// ```
/// use mtaio::event::{EventEmitter, Flow, Priority};
///
/// # mtaio_sim::Sim::run(0, |_rt| async move {
/// let emitter = EventEmitter::new();
/// let refunds = emitter.named::<u32>("refund");
/// refunds.on(async |cents: &u32| println!("refunding {cents} cents"));
/// let check = async |cents: &u32| if *cents > 50_000 { Flow::Stop } else { Flow::Continue };
/// refunds.on_with(Priority::HIGH, check);
///
/// let report = emitter.emit_named("refund", 90_000_u32).await;
/// assert!(report.stopped);
/// assert_eq!(report.ran, 1);
/// # });
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Priority(i32);

impl Priority {
    /// Priority 100. These handlers run before normal ones.
    pub const HIGH: Self = Self(100);
    /// Priority 0, the default.
    pub const NORMAL: Self = Self(0);
    /// Priority −100. These handlers run after normal ones.
    pub const LOW: Self = Self(-100);

    pub(super) const MAX: Self = Self(i32::MAX);

    /// Creates a priority from a number. Higher numbers come first.
    pub const fn new(priority: i32) -> Self {
        Self(priority)
    }

    /// Returns options for a one-shot listener with this priority. See [`Listen::once`].
    pub const fn once(self) -> Listen {
        Listen { priority: self, once: true }
    }
}

/// Listener options: the priority, and whether the listener is one-shot.
///
/// # Examples
///
/// ```
/// use mtaio::event::{EventEmitter, Listen};
///
/// # mtaio_sim::Sim::run(0, |_rt| async move {
/// let emitter = EventEmitter::new();
/// let orders = emitter.named::<u32>("order");
/// orders.on_with(Listen::once(), async |id: &u32| println!("the first order is {id}"));
///
/// assert_eq!(emitter.emit_named("order", 7_u32).await.ran, 1);
/// assert_eq!(emitter.emit_named("order", 8_u32).await.ran, 0);
/// # });
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use = "pass it to `on_with` or `subscribe_with`"]
pub struct Listen {
    pub(super) priority: Priority,
    pub(super) once: bool,
}

impl Listen {
    /// Calls the handler exactly once, even with concurrent emits. A call that fails or is dropped still counts.
    pub const fn once() -> Self {
        Priority::NORMAL.once()
    }
}

impl From<Priority> for Listen {
    fn from(priority: Priority) -> Self {
        Self { priority, once: false }
    }
}

/// Identifies a listener of an emitter and its views, as in [`Failure`](super::Failure).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListenerId(pub(super) u64);

impl fmt::Display for ListenerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A handle to a registered handler, which listens until [`off`](Self::off). Dropping the handle has no effect.
#[derive(Clone, Debug)]
pub struct Listener {
    registry: Weak<Registry>,
    entry: Weak<Entry>,
    id: ListenerId,
}

impl Listener {
    pub(super) fn new(registry: &Arc<Registry>, entry: &Arc<Entry>) -> Self {
        let registry = Arc::downgrade(registry);
        let id = entry.id;
        Self { registry, entry: Arc::downgrade(entry), id }
    }

    /// Removes the listener. Returns `false` if it was already removed, for example because a one-shot listener has
    /// fired.
    ///
    /// Once the future completes, the handler is never called again. Calls that are already running continue, and this
    /// method doesn't wait for them, so a handler can remove its own listener.
    ///
    /// # Cancel safety
    ///
    /// The call itself removes the listener. If the future is dropped, one more call may start.
    pub fn off(&self) -> impl Future<Output = bool> + Send + use<> {
        let was_listening = self.remove();
        let registry = Weak::clone(&self.registry);
        async move {
            Coop::new().await;
            if let Some(registry) = registry.upgrade() {
                registry.wait_for_polls().await;
            }
            was_listening
        }
    }

    /// Turns the handle into a guard that removes the listener when it is dropped.
    pub const fn guarded(self) -> Subscription {
        Subscription(Some(self))
    }

    /// Returns the ID that identifies this listener in reports.
    pub const fn id(&self) -> ListenerId {
        self.id
    }

    /// Returns whether the handler still gets events.
    pub fn is_listening(&self) -> bool {
        self.registry.strong_count() > 0 && self.entry.upgrade().is_some_and(|e| !e.is_removed())
    }

    fn remove(&self) -> bool {
        let found = self.registry.upgrade().zip(self.entry.upgrade());
        found.is_some_and(|(registry, entry)| registry.remove(&entry))
    }
}

/// A guard that removes its listener when it is dropped.
#[derive(Debug)]
#[must_use = "dropping it removes the listener: keep it, or use `on`"]
pub struct Subscription(Option<Listener>);

impl Subscription {
    /// Removes the listener like [`Listener::off`].
    ///
    /// # Cancel safety
    ///
    /// The same as [`Listener::off`].
    pub fn off(self) -> impl Future<Output = bool> + Send + use<> {
        let off = OptionFuture::from(self.0.as_ref().map(Listener::off));
        async { off.await.unwrap_or(false) }
    }

    /// Turns the guard into a handle: the handler then listens until [`Listener::off`].
    pub fn keep(mut self) -> Option<Listener> {
        self.0.take()
    }

    pub(super) fn entry(&self) -> Option<Arc<Entry>> {
        self.0.as_ref()?.entry.upgrade()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if let Some(listener) = &self.0 {
            listener.remove();
        }
    }
}
