use std::fmt;
use std::sync::Arc;

use http::request::Parts;
use mtaio::ConfigError;

use super::access::Access;
use super::bulk::BulkActions;
use super::page;
use super::service::{Admin, Settings};
use crate::JobQueue;
use crate::queue::Shared;

/// Builds an [`Admin`].
#[derive(Clone)]
#[must_use = "a builder does nothing until it is built"]
pub struct AdminBuilder {
    title: String,
    queues: Vec<Arc<Shared>>,
    allows_actions: bool,
    shows_payloads: bool,
    access: Access,
}

impl Admin {
    /// Returns a builder for a service that is read-only and hides payloads. It needs a
    /// [`password`](AdminBuilder::password) or [your own check](AdminBuilder::authorize).
    pub fn builder() -> AdminBuilder {
        AdminBuilder {
            title: "Jobs".to_owned(),
            queues: Vec::new(),
            allows_actions: false,
            shows_payloads: false,
            access: Access::default(),
        }
    }
}

impl AdminBuilder {
    /// Adds a queue. Queues may have different job types and stores. The page shows those that need attention first, and
    /// the others in the order in which they were added.
    ///
    /// The service keeps the queue's store open. This process need not run any workers.
    pub fn queue<T>(mut self, queue: &JobQueue<T>) -> Self {
        self.queues.push(Arc::clone(&queue.shared));
        self
    }

    pub(crate) fn queues(mut self, queues: impl Iterator<Item = Arc<Shared>>) -> Self {
        self.queues.extend(queues);
        self
    }

    /// Sets the title of the page. Default: `Jobs`.
    pub fn title(mut self, title: impl Into<String>) -> Self {
        self.title = title.into();
        self
    }

    /// Admits only the requests that have this password, with any user name.
    ///
    /// This is HTTP Basic authentication: browsers ask for the password, and `curl` takes it as
    /// `-u :PASSWORD`. Every request carries it, so serve the page over TLS. Guesses aren't
    /// rate-limited, so use a long, random password.
    ///
    /// Line breaks at the end are ignored, so you can pass the contents of a secret file.
    #[doc(alias("basic auth", "login"))]
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.access.set_password(&password.into());
        self
    }

    /// Admits only the requests for which `admits` returns `true`. The others get a 403.
    ///
    /// A request must pass every check that you add, and have the [password](Self::password) if
    /// there is one. Look for what your own authentication has put into the request's extensions.
    /// If something else restricts access, such as a private port, pass `|_| true`.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::admin::Admin;
    ///
    /// #[derive(Clone)]
    /// struct User { is_operator: bool }
    ///
    /// let admin = Admin::builder().authorize(|request| {
    ///     request.extensions.get::<User>().is_some_and(|user| user.is_operator)
    /// });
    /// ```
    pub fn authorize(mut self, admits: impl Fn(&Parts) -> bool + Send + Sync + 'static) -> Self {
        self.access.add_check(Arc::new(admits));
        self
    }

    /// Lets everyone who is admitted pause and resume queues and groups, trigger schedules, and
    /// retry, cancel and run jobs or remove dead ones, singly or in bulk. The API can also remove
    /// other jobs in bulk. Default: read-only.
    ///
    /// With the `tracing` feature, each action is logged with its filter and its count.
    pub const fn allow_actions(mut self) -> Self {
        self.allows_actions = true;
        self
    }

    /// Shows payloads, results, headers, cursors and the values of steps. Default: hidden.
    ///
    /// Ids, keys, groups, step names and error messages are always shown.
    pub const fn show_payloads(mut self) -> Self {
        self.shows_payloads = true;
        self
    }

    /// Builds the service.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if there is no queue, if two queues have the same name, if the password is
    /// blank, or if you have called neither [`password`](Self::password) nor
    /// [`authorize`](Self::authorize).
    pub fn build(self) -> Result<Admin, ConfigError> {
        let names = self.names();
        if names.is_empty() {
            return Err(ConfigError::new("queue", "none", "at least one queue"));
        }
        if let Some((_, name)) =
            names.iter().enumerate().find(|(at, name)| names[..*at].contains(name))
        {
            return Err(ConfigError::new("queue", format!("{name:?} twice"), "distinct names"));
        }
        self.access.validate()?;

        let page = page::html(&self.title, &names, self.allows_actions);
        let Self { access, queues, allows_actions, shows_payloads, .. } = self;
        let bulk = BulkActions::default();
        let cache = Arc::default();
        let settings =
            Settings { access, page, queues, allows_actions, shows_payloads, bulk, cache };
        Ok(Admin { settings: Arc::new(settings) })
    }

    fn names(&self) -> Vec<&str> {
        self.queues.iter().map(|queue| queue.info.name()).collect()
    }
}

impl fmt::Debug for AdminBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdminBuilder")
            .field("title", &self.title)
            .field("queues", &self.names())
            .field("allow_actions", &self.allows_actions)
            .field("show_payloads", &self.shows_payloads)
            .finish()
    }
}
