use std::sync::{Arc, Mutex};

use super::ServiceSettings;
use crate::macros::debug_shows;
use crate::sync::lock;

/// mtaio's settings and your own, read from the same file.
///
/// With the `serde` feature it is read from any self-describing format. The sections of [`ServiceSettings`] sit
/// alongside the program's own:
///
/// ```toml
/// payments_url = "https://payments.example.org"
///
/// [policies.payments]
/// timeout = "800ms"
/// ```
///
/// `T` gets everything that is not a section of `ServiceSettings`. With `#[serde(deny_unknown_fields)]` it also rejects
/// a section whose name is mistyped.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WithRest<T> {
    /// The settings of mtaio's components.
    pub service: ServiceSettings,
    /// Everything else.
    pub rest: T,
}

/// The program's own settings in a [`SettingsFile`](super::SettingsFile). Clones share them.
pub struct Rest<T>(Arc<Mutex<Option<Arc<T>>>>);

impl<T> Rest<T> {
    /// Creates a handle that stays empty until the file has been opened.
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(None)))
    }

    /// Returns the most recently read or [applied](super::SettingsFile::reload) settings.
    #[expect(clippy::expect_used, reason = "users get it when the file is open")]
    pub fn current(&self) -> Arc<T> {
        lock(&self.0).clone().expect("the file was read")
    }

    pub(super) fn set(&self, rest: T) {
        let old = lock(&self.0).replace(Arc::new(rest));
        // Dropped outside the lock, since that may run user code.
        drop(old);
    }
}

impl<T> Clone for Rest<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

debug_shows! { [T: std::fmt::Debug] Rest[T] { current: current() } }
