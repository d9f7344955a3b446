use std::any::Any;
use std::error::Error;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use super::changes::{AllChanges, Changes, Watch};
use super::state::{Owner, Shared, Update, Value};
use crate::config::ConfigError;
use crate::contain::{contain, discard};
use crate::macros::{clone_fields, debug_shows};
use crate::retryable::Retryable;
use crate::retryable::verdict::provide_verdict;

/// A shared value that notifies its subscribers of changes.
///
/// Clones share the value. Once the last clone and the last [`Transaction`] are dropped, the value
/// is *final*: it can no longer change, and all subscriptions end.
///
/// # Examples
///
/// ```
/// use mtaio::observable::{Change, Observable};
///
/// # mtaio_sim::Sim::run(0, |_rt| async move {
/// let level = Observable::new(1);
/// let mut changes = level.changes(2)?;
/// level.set(2);
/// let Some(Change::Set { old, new }) = changes.next().await else { panic!() };
/// assert_eq!((*old, *new), (1, 2));
///
/// // More changes than there is room for: the reader gets the current value instead.
/// (3..=9).for_each(|next| level.set(next));
/// assert_eq!(changes.next().await, Some(Change::Reset(level.latest())));
/// assert_eq!(changes.missed(), 7);
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
#[doc(alias("reactive", "signal", "watch channel", "change notification"))]
pub struct Observable<T: Send + Sync + 'static> {
    owner: Arc<Owner<Value<T>>>,
}

/// A snapshot of an [`Observable`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObservableStats {
    /// How many times the value has been set.
    pub version: u64,
    /// The number of [`Watch`]es.
    pub watches: usize,
    /// The number of [`Changes`] streams.
    pub changes: usize,
}

impl<T: Send + Sync + 'static> Observable<T> {
    /// Creates an observable with an initial value.
    pub fn new(value: T) -> Self {
        Self { owner: Arc::new(Owner(Shared::of_value(value, 0))) }
    }

    fn shared(&self) -> &Arc<Shared<Value<T>>> {
        &self.owner.0
    }

    /// Sets the value and notifies all subscribers, even if the new value equals the old one.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::observable::Observable;
    ///
    /// let log_level = Observable::new("info");
    /// let before = log_level.latest();
    /// log_level.set("debug");
    ///
    /// // A reader keeps the snapshot that it took.
    /// assert_eq!(*before, "info");
    /// assert_eq!(*log_level.latest(), "debug");
    /// ```
    #[doc(alias = "send_replace")]
    pub fn set(&self, value: T) {
        let set = self.shared().set_if(value, |version| Some(version + 1));
        debug_assert!(set.is_ok(), "there is always a next version");
    }

    /// Sets the value if it differs from the current one. Returns whether it did.
    pub fn set_if_new(&self, mut value: T) -> bool
    where
        T: PartialEq,
    {
        loop {
            let (current, as_of, _) = self.shared().read();
            if *current == value {
                return false;
            }
            match (Transaction { observable: self.clone(), value, as_of }).commit() {
                Ok(()) => return true,
                Err(Conflict(refused)) => value = refused,
            }
        }
    }

    /// Returns the current value.
    pub fn latest(&self) -> Arc<T> {
        self.shared().read().0
    }

    /// Subscribes to the newest value, from now on.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::observable::Observable;
    ///
    /// # mtaio_sim::Sim::run(0, |_rt| async move {
    /// let replicas = Observable::new(1);
    /// let mut watch = replicas.watch();
    /// replicas.set(2);
    /// replicas.set(3);
    /// assert_eq!(watch.changed().await.as_deref(), Some(&3)); // It skips the 2.
    ///
    /// drop(replicas);
    /// assert_eq!(watch.changed().await, None);
    /// # });
    /// ```
    pub fn watch(&self) -> Watch<T> {
        Watch::new(self.shared())
    }

    /// Subscribes to every change, from now on, with room for `capacity` unread changes.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `capacity` is 0.
    pub fn changes(&self, capacity: usize) -> Result<Changes<T>, ConfigError> {
        AllChanges::new(self.shared(), capacity).map(Changes)
    }

    /// Computes a value from this one with `f` and keeps it up to date. See [`Derived`].
    pub fn map<U, F>(&self, f: F) -> Derived<U>
    where
        U: Send + Sync + 'static,
        F: Fn(&T) -> U + Send + Sync + 'static,
    {
        Derived::map(self.shared(), f)
    }

    /// Computes a value from this one and `other` with `f` and keeps it up to date. See [`Derived`].
    #[doc(alias = "combine_latest")]
    pub fn zip<S, U, F>(&self, other: &Observable<S>, f: F) -> Derived<U>
    where
        S: Send + Sync + 'static,
        U: Send + Sync + 'static,
        F: Fn(&T, &S) -> U + Send + Sync + 'static,
    {
        Derived::zip(self.shared(), other.shared(), f)
    }

    /// Returns the number of changes and of subscribers.
    pub fn stats(&self) -> ObservableStats {
        let state = self.shared().lock();
        let Value { version, watches, .. } = state.content;
        ObservableStats { version, watches, changes: state.backlogs.len() }
    }
}

impl<T: Clone + Send + Sync + 'static> Observable<T> {
    /// Calls `change` on a copy of the value, then stores the modified copy.
    ///
    /// If another caller sets the value in the meantime, `change` is called again with the newer value. No lock is
    /// held, so `change` may use this observable.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::observable::Observable;
    ///
    /// let replicas = Observable::new(2);
    /// // Unlike `set(get() + 1)`, this can't overwrite a concurrent change.
    /// replicas.update(|count| *count += 1);
    /// assert_eq!(replicas.get(), 3);
    /// ```
    #[doc(alias = "send_modify")]
    pub fn update(&self, mut change: impl FnMut(&mut T)) {
        loop {
            let mut draft = self.transaction();
            change(&mut draft);
            if draft.commit().is_ok() {
                return;
            }
        }
    }

    /// Starts a transaction on a copy of the value. [`commit`](Transaction::commit) sets the value
    /// and notifies subscribers once. Dropping the transaction changes nothing.
    pub fn transaction(&self) -> Transaction<T> {
        let (current, as_of, _) = self.shared().read();
        Transaction { observable: self.clone(), value: (*current).clone(), as_of }
    }

    /// Returns a clone of the current value.
    pub fn get(&self) -> T {
        (*self.latest()).clone()
    }
}

impl<T: Default + Send + Sync + 'static> Default for Observable<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

/// A copy of a value that can be changed and committed. See [`Observable::transaction`].
#[must_use = "dropping a transaction changes nothing: `commit` it"]
pub struct Transaction<T: Send + Sync + 'static> {
    observable: Observable<T>,
    value: T,
    as_of: u64,
}

/// The value has been set since the transaction began. The error holds the changed copy.
///
/// Begin a new transaction, or use `update`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Conflict<T>(pub T);

impl<T> fmt::Display for Conflict<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(_) = self;
        f.write_str("the value was changed since the transaction began")
    }
}

impl<T> Error for Conflict<T> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        provide_verdict(self, None)
    }
}

impl<T> From<Conflict<T>> for crate::Error {
    fn from(_: Conflict<T>) -> Self {
        Self::new(Conflict(()))
    }
}

impl<T: Send + Sync + 'static> Transaction<T> {
    /// Sets the value to the changed copy and notifies subscribers once.
    ///
    /// # Errors
    ///
    /// [`Conflict`] if the value has been set since the transaction began. In that case, nothing is changed.
    pub fn commit(self) -> Result<(), Conflict<T>> {
        let Self { observable, value, as_of } = self;
        let next = |version| (version == as_of).then_some(version + 1);
        observable.shared().set_if(value, next).map_err(Conflict)
    }
}

impl<T: Send + Sync + 'static> Deref for Transaction<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: Send + Sync + 'static> DerefMut for Transaction<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

clone_fields! {
    [T: Send + Sync + 'static] Observable[T] { owner }
    [T: Send + Sync + 'static] Derived[T] { shared, updater }
}

debug_shows! {
    [T: fmt::Debug + Send + Sync + 'static] Observable[T] { value: latest() }
    [T: fmt::Debug + Send + Sync + 'static] Transaction[T] { value: value }
    [T: fmt::Debug + Send + Sync + 'static] Derived[T] { value: latest() }
}

impl<T> Retryable for Conflict<T> {
    /// Always true: a new transaction starts from the current value.
    fn is_retryable(&self) -> bool {
        true
    }
}

/// Omits the value, so that `T` doesn't have to implement `Debug`.
impl<T> fmt::Debug for Conflict<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Conflict(..)")
    }
}

/// A value that is computed from one or more source values, and recomputed whenever a source is set.
///
/// The call that sets a source also computes the derived value. If several threads set sources at
/// the same time, the last change wins. If the function panics, the value stays as it was.
///
/// A value is *final* once it can no longer change. A derived value becomes final when all of its
/// sources are final, or when its last clone is dropped. A watch from
/// [`into_watch`](Self::into_watch) counts as a clone.
///
/// # Examples
///
/// ```
/// use mtaio::observable::Observable;
///
/// let (net, tax) = (Observable::new(100.0), Observable::new(0.19));
/// let gross = net.zip(&tax, |net, tax| net * (1.0 + tax));
/// let label = gross.then(|gross| format!("{gross:.2} EUR"));
/// tax.set(0.07);
/// assert_eq!(label.get(), "107.00 EUR");
/// ```
#[doc(alias = "computed")]
pub struct Derived<T: Send + Sync + 'static> {
    shared: Arc<Shared<Value<T>>>,
    /// Keeps the value up to date until the last clone is dropped.
    updater: Arc<dyn Any + Send + Sync>,
}

impl<U: Send + Sync + 'static> Derived<U> {
    pub(super) fn map<T: Send + Sync + 'static>(
        source: &Arc<Shared<Value<T>>>,
        f: impl Fn(&T) -> U + Send + Sync + 'static,
    ) -> Self {
        let nothing = Shared::of_value((), 0);
        nothing.end();
        Self::zip(source, &nothing, move |value, ()| f(value))
    }

    pub(super) fn zip<A: Send + Sync + 'static, B: Send + Sync + 'static>(
        a: &Arc<Shared<Value<A>>>,
        b: &Arc<Shared<Value<B>>>,
        f: impl Fn(&A, &B) -> U + Send + Sync + 'static,
    ) -> Self {
        // Use the sum of the source versions as the version. Versions only increase, so a larger sum is newer.
        let version = a.read().1 + b.read().1;
        let shared = Shared::of_value(f(&a.read().0, &b.read().0), version);
        let target = Owner(Arc::clone(&shared));
        let from = (Arc::clone(a), Arc::clone(b));
        let update: Arc<Update> = Arc::new(move || {
            let ((a, a_version, a_is_final), (b, b_version, b_is_final)) =
                (from.0.read(), from.1.read());
            let version = a_version + b_version;
            if version > target.0.read().1 {
                contain(|| f(&a, &b)).map_or_else(discard, |value| {
                    // Set the value unless another thread has already set a newer one.
                    drop(target.0.set_if(value, |last| (version > last).then_some(version)));
                });
            }
            if a_is_final && b_is_final {
                target.0.end();
            }
        });
        let registered = (Registration::new(a, &update), Registration::new(b, &update));
        // A source may have been set, or have become final, before the registration.
        update();
        Self { shared, updater: Arc::new((update, registered)) }
    }

    /// Returns the current value.
    pub fn latest(&self) -> Arc<U> {
        self.shared.read().0
    }

    /// Returns a clone of the current value.
    pub fn get(&self) -> U
    where
        U: Clone,
    {
        (*self.latest()).clone()
    }

    /// Subscribes to the newest value, from now on. The watch does not keep the derived value
    /// alive, unlike [`into_watch`](Self::into_watch).
    pub fn watch(&self) -> Watch<U> {
        Watch::new(&self.shared)
    }

    /// Subscribes to the newest value, from now on, and keeps it up to date until the watch and
    /// its clones are dropped. The watch ends once all sources are final.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::observable::Observable;
    ///
    /// let celsius = Observable::new(20);
    /// let mut is_freezing = celsius.map(|celsius| *celsius <= 0).into_watch();
    /// celsius.set(-5);
    /// assert!(*is_freezing.latest());
    /// ```
    pub fn into_watch(self) -> Watch<U> {
        self.watch().with_updater(self.updater)
    }

    /// Subscribes to every change, from now on, with room for `capacity` unread changes.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `capacity` is 0.
    pub fn changes(&self, capacity: usize) -> Result<Changes<U>, ConfigError> {
        AllChanges::new(&self.shared, capacity).map(Changes)
    }

    /// Derives another value from this one with `f`. The result keeps this value alive.
    pub fn then<V, F>(&self, f: F) -> Derived<V>
    where
        V: Send + Sync + 'static,
        F: Fn(&U) -> V + Send + Sync + 'static,
    {
        let keep = self.clone();
        Derived::map(&self.shared, move |value| {
            let _ = &keep;
            f(value)
        })
    }
}

/// A guard that keeps an update callback registered with a source.
struct Registration<T> {
    source: Arc<Shared<Value<T>>>,
    number: u64,
}

impl<T> Registration<T> {
    fn new(source: &Arc<Shared<Value<T>>>, update: &Arc<Update>) -> Self {
        let number = source.lock().derived.insert(Arc::downgrade(update));
        Self { source: Arc::clone(source), number }
    }
}

impl<T> Drop for Registration<T> {
    fn drop(&mut self) {
        let update = self.source.lock().derived.remove(self.number);
        drop(update);
    }
}
