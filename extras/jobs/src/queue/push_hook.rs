//! The hooks that run before each push.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A job that is about to be stored. See [`JobsBuilder::before_push`](crate::JobsBuilder::before_push).
pub struct PendingPush<'a> {
    pub(super) kind: &'a str,
    pub(super) headers: &'a mut BTreeMap<String, String>,
}

pub(crate) type PushHook = Arc<dyn Fn(&mut PendingPush<'_>) + Send + Sync>;

impl PendingPush<'_> {
    /// Returns the [name](crate::JobKind::NAME) of the job's kind.
    pub const fn kind(&self) -> &str {
        self.kind
    }

    /// Returns a header that the kind, the caller or an earlier hook has set.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    /// Sets or replaces a header. The push fails if that exceeds the [limits](crate::Push::header).
    pub fn set_header(&mut self, name: impl Into<String>, value: impl ToString) {
        self.headers.insert(name.into(), value.to_string());
    }
}

impl fmt::Debug for PendingPush<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingPush").field("kind", &self.kind).finish_non_exhaustive()
    }
}
