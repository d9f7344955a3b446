use std::time::Duration;

/// Settings of a [`Directory`](crate::Directory). [`Directory::with_config`] checks them.
///
/// [`Directory::with_config`]: crate::Directory::with_config
#[derive(Clone, Copy, Debug)]
#[must_use = "settings do nothing until they are passed to `Directory::with_config`"]
pub struct DirectoryConfig {
    pub(crate) ttl: Duration,
    pub(crate) stale_on_error: Duration,
    pub(crate) max_calls: u32,
}

impl DirectoryConfig {
    /// Creates the default settings.
    pub const fn new() -> Self {
        Self { ttl: Duration::from_mins(1), stale_on_error: Duration::from_mins(10), max_calls: 8 }
    }

    /// Sets the TTL of cached results. Default: 60 s. Each entry expires up to 10 % early, so that
    /// entries that were cached together are not reloaded together.
    pub const fn ttl(mut self, time: Duration) -> Self {
        self.ttl = time;
        self
    }

    /// Sets how long an expired result is still returned if the service fails. Default: 600 s.
    pub const fn stale_on_error(mut self, time: Duration) -> Self {
        self.stale_on_error = time;
        self
    }

    /// Sets the maximum number of concurrent calls, and therefore of connections. Default: 8.
    pub const fn max_calls(mut self, calls: u32) -> Self {
        self.max_calls = calls;
        self
    }
}

impl Default for DirectoryConfig {
    fn default() -> Self {
        Self::new()
    }
}
