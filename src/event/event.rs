use std::any::{Any, TypeId};
use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::macros::debug_shows;

/// A type whose values are events with a fixed name.
///
/// # Examples
///
/// ```
/// struct UserLogin;
///
/// impl mtaio::event::Event for UserLogin {
///     const NAME: &'static str = "user.login";
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an event",
    note = "`impl Event for {Self} {{ const NAME: &'static str = \"..\"; }}`, or give it a name where it is used: `emit_named(name, value)`, `named::<{Self}>(name)`, `map_value(..)`"
)]
pub trait Event: Send + Sync + 'static {
    /// The event's name, with dots between its levels: `user.login`.
    const NAME: &'static str;
}

/// An event of any type: a name, a payload and metadata.
///
/// Clones share the payload and count as the same event.
///
/// # Examples
///
/// ```
/// use mtaio::event::AnyEvent;
///
/// let event = AnyEvent::named("user_action", 42_u32).with_metadata("trace", "7f");
/// assert_eq!((event.name(), event.get::<u32>()), ("user_action", Some(&42)));
///
/// let text = event.with_payload("forty-two");
/// assert_eq!((text.name(), text.get::<&str>()), ("user_action", Some(&"forty-two")));
/// assert_eq!(text.metadata("trace"), Some("7f"));
/// ```
#[derive(Clone)]
pub struct AnyEvent {
    name: Name,
    metadata: Vec<(Cow<'static, str>, String)>,
    payload: Arc<dyn Any + Send + Sync>,
}

pub(super) type Name = Cow<'static, str>;

impl AnyEvent {
    /// Creates an event, taking its name from its type.
    pub fn new<E: Event>(event: E) -> Self {
        Self::named(E::NAME, event)
    }

    /// Creates an event whose name is chosen at run time.
    pub fn named<V: Send + Sync + 'static>(name: impl Into<Cow<'static, str>>, value: V) -> Self {
        Self { name: name.into(), metadata: Vec::new(), payload: Arc::new(value) }
    }

    /// Adds metadata, replacing any previous value for `key`.
    #[must_use]
    pub fn with_metadata(
        mut self,
        key: impl Into<Cow<'static, str>>,
        value: impl Into<String>,
    ) -> Self {
        let key = key.into();
        self.metadata.retain(|(known, _)| *known != key);
        self.metadata.push((key, value.into()));
        self
    }

    /// Creates another event with the same name and metadata, and `value` as its payload.
    #[must_use]
    pub fn with_payload<V: Send + Sync + 'static>(&self, value: V) -> Self {
        Self { payload: Arc::new(value), ..self.clone() }
    }

    /// Renames the event. Payload and metadata stay the same.
    #[must_use]
    pub fn with_name(&self, name: impl Into<Cow<'static, str>>) -> Self {
        Self { name: name.into(), ..self.clone() }
    }

    /// Returns the event's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the payload, if it is a `T`.
    pub fn get<T: 'static>(&self) -> Option<&T> {
        self.payload.downcast_ref()
    }

    /// Returns the metadata stored under `key`.
    pub fn metadata(&self, key: &str) -> Option<&str> {
        self.all_metadata().find(|(known, _)| *known == key).map(|(_, value)| value)
    }

    /// Returns all metadata, as keys and values.
    pub fn all_metadata(&self) -> impl Iterator<Item = (&str, &str)> {
        self.metadata.iter().map(|(key, value)| (&**key, &**value))
    }

    /// The event as a handler of `T` gets it: the payload, or the whole event if `T` is [`AnyEvent`].
    #[inline]
    pub(super) fn view_as<T: 'static>(&self) -> Option<&T> {
        (self as &dyn Any).downcast_ref().or_else(|| self.get())
    }

    pub(super) fn key(&self) -> Key {
        Key { payload: (*self.payload).type_id(), name: self.name.clone() }
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.payload, &other.payload) && self.name == other.name
    }
}

debug_shows! { [] AnyEvent[] { name: name } }

/// An owned event, as delivered by streams, which can outlive the emit. Dereferences to its payload.
///
/// Clones share the event.
#[derive(Clone)]
pub struct SharedEvent<T> {
    event: AnyEvent,
    seen_as: PhantomData<fn() -> T>,
}

impl<T: Send + Sync + 'static> SharedEvent<T> {
    /// Returns `None` if the event can't be viewed as a `T`.
    pub(super) fn new(event: AnyEvent) -> Option<Self> {
        event.view_as::<T>().is_some().then_some(Self { event, seen_as: PhantomData })
    }

    /// Returns the event with its name and metadata.
    pub const fn whole(&self) -> &AnyEvent {
        &self.event
    }
}

impl<T: Send + Sync + 'static> Deref for SharedEvent<T> {
    type Target = T;

    #[expect(clippy::expect_used, reason = "`new` has checked the type")]
    fn deref(&self) -> &T {
        self.event.view_as().expect("the type was checked")
    }
}

impl<T: fmt::Debug + Send + Sync + 'static> fmt::Debug for SharedEvent<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

/// The result type of [`View::map`](super::View::map): an [`Event`] or an [`AnyEvent`].
#[diagnostic::on_unimplemented(
    message = "a view can't be mapped to `{Self}`, which is not an event",
    note = "`impl Event for {Self}`, or keep the event's name with `map_value(..)`"
)]
pub trait IntoEvent: Send + Sync + 'static {
    /// Converts the value, which was mapped from the event `from`.
    fn into_event(self, from: &AnyEvent) -> AnyEvent;
}

impl<E: Event> IntoEvent for E {
    /// Takes the name from the type and the metadata from `from`.
    fn into_event(self, from: &AnyEvent) -> AnyEvent {
        AnyEvent { metadata: from.metadata.clone(), ..AnyEvent::new(self) }
    }
}

impl IntoEvent for AnyEvent {
    fn into_event(self, _from: &AnyEvent) -> AnyEvent {
        self
    }
}

/// An event passing through an emitter or a view, with the route it has taken so far.
pub(super) struct Routed {
    pub(super) event: AnyEvent,
    /// The address of the registry whose listeners get the event.
    pub(super) place: usize,
    /// The address of the pipe that the event arrived through, or 0 if there was none.
    pub(super) pipe: usize,
    pub(super) before: Option<Arc<Self>>,
    /// Whether the emit was dropped at this place.
    pub(super) is_cancelled: AtomicBool,
}

/// Identifies the events of one name and payload type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) payload: TypeId,
    pub(super) name: Name,
}

impl Key {
    pub(super) fn new<V: 'static>(name: Name) -> Self {
        Self { payload: TypeId::of::<V>(), name }
    }

    pub(super) fn view() -> Self {
        Self { payload: TypeId::of::<()>(), name: "".into() }
    }
}
