use std::error::Error;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::Pin;
use std::sync::Arc;

use mtaio::callback::Callback;

use super::endpoint::{Address, DEFAULT_USER};

/// A user and password for [`RedisBuilder::login`](crate::RedisBuilder::login). `Debug` never shows the password.
///
/// # Examples
///
/// ```
/// use mtaio::cache::CacheNode;
/// use mtaio_redis::{Address, Login, RedisNode};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let net = mtaio_sim::net::Net::new(&rt);
/// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
/// # let rt = net.host("api");
/// # async fn current_password() -> std::io::Result<String> { Ok("secret".into()) }
/// /// Each new connection logs in with the latest password.
/// async fn login(_: Address) -> std::io::Result<Login> {
///     Ok(Login::new("default", current_password().await?))
/// }
///
/// let node = RedisNode::builder("redis://cache".parse()?).login(login).connect(&rt)?;
/// assert!(node.ping().await.is_ok());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[doc(alias = "credentials")]
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub(crate) user: String,
    pub(crate) password: String,
}

impl Login {
    /// Creates a login. If you only have a password, use the user `default`.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: user.into(), password: password.into() }
    }

    /// The command that logs in without RESP3.
    pub(crate) fn auth(&self) -> Vec<&[u8]> {
        // Redis 5 has no users.
        let user = Some(self.user.as_bytes()).filter(|&user| user != DEFAULT_USER.as_bytes());
        [&b"AUTH"[..]].into_iter().chain(user).chain([self.password.as_bytes()]).collect()
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

/// The user's callback that provides credentials for each connection.
#[derive(Clone)]
pub(crate) struct LoginSource(Arc<dyn Fn(Address) -> Asking + Send + Sync>);

// The client catches panics from the callback.
impl UnwindSafe for LoginSource {}
impl RefUnwindSafe for LoginSource {}

type Asking = Pin<Box<dyn Future<Output = Result<Login, Arc<dyn Error + Send + Sync>>> + Send>>;

impl LoginSource {
    pub(crate) fn new<F, E>(source: F) -> Self
    where
        F: Callback<Address, Output = Result<Login, E>, Future: Send + 'static>,
        F: Send + Sync + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        Self(Arc::new(move |to| {
            let asking = source.clone().call(to);
            Box::pin(async move { asking.await.map_err(|error| Arc::from(error.into())) })
        }))
    }

    pub(crate) fn ask(&self, to: Address) -> Asking {
        (self.0)(to)
    }
}

impl fmt::Debug for LoginSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LoginSource")
    }
}
