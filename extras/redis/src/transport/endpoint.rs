use std::fmt;
use std::path::{Path, PathBuf};

use super::login::Login;

/// A server's address, credentials and database.
///
/// It parses the same URLs as other clients:
///
/// | URL | connection |
/// | --- | --- |
/// | `redis://[[user][:password]@][host][:port][/database]` | TCP. Defaults: `localhost`, port 6379, database 0 |
/// | `rediss://..` | the same with TLS; needs the `tls` feature, or a [connector](crate::Connector#tls) that encrypts |
/// | `unix://[[user][:password]@]/path`, `redis+unix://..` | Unix socket; needs a [connector](crate::Connector#unix-sockets) for it |
///
/// `valkey` can be used in place of `redis`. Percent-encode reserved characters in the user, password and path. These
/// query parameters are supported:
///
/// | parameter | value |
/// | --- | --- |
/// | `db` | the database |
/// | `protocol` | `3`, or `2` for [servers without RESP3](Self::with_resp2) |
/// | `user`, `password` | the login |
///
/// `Debug` and errors never show the password.
///
/// # Examples
///
/// ```
/// use mtaio_redis::Endpoint;
///
/// let endpoint: Endpoint = "redis://app:s%3Acret@cache.example:6380/2".parse()?;
/// assert_eq!((endpoint.host(), endpoint.port(), endpoint.database()), ("cache.example", 6380, 2));
/// assert_eq!(endpoint.user(), Some("app"));
/// assert!(!format!("{endpoint:?}").contains("s:cret"));
///
/// let refused = "redis://app:secret@cache.example:70000".parse::<Endpoint>().unwrap_err();
/// assert_eq!(refused.to_string(), "invalid `port`: \"70000\", expected 1 to 65535");
/// # Ok::<(), mtaio::ConfigError>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub(crate) address: Address,
    pub(crate) login: Option<Login>,
    pub(crate) database: u32,
    pub(crate) is_resp2: bool,
}

/// The part of an [`Endpoint`] that a connector needs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) path: Option<PathBuf>,
    pub(crate) is_tls: bool,
}

/// The user that a bare password belongs to.
pub(crate) const DEFAULT_USER: &str = "default";
pub(crate) const HIDDEN: &str = "(hidden)";

impl Endpoint {
    /// Creates an endpoint for database 0, without credentials. `host` is not validated until the first connection.
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self::at(Address { host: host.into(), port, path: None, is_tls: false })
    }

    /// Creates a Unix socket endpoint for database 0, without credentials.
    pub fn unix(path: impl Into<PathBuf>) -> Self {
        let path = Some(path.into());
        Self::at(Address { host: String::new(), port: 0, path, is_tls: false })
    }

    const fn at(address: Address) -> Self {
        Self { address, login: None, database: 0, is_resp2: false }
    }

    /// Sets the user and password.
    #[must_use]
    pub fn with_login(self, user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { login: Some(Login::new(user, password)), ..self }
    }

    /// Sets the database. Default: 0.
    #[must_use]
    pub fn with_database(self, database: u32) -> Self {
        Self { database, ..self }
    }

    /// Requires TLS, like `rediss://`.
    #[must_use]
    pub fn with_tls(mut self) -> Self {
        self.address.is_tls = true;
        self
    }

    /// Forces RESP2, for proxies such as Twemproxy that disconnect on unknown commands. The node then sends only
    /// `AUTH`, `SELECT` and the commands that your calls need.
    ///
    /// This is unnecessary for servers that reject RESP3 with an error.
    ///
    /// In this mode, [tracking](crate::RedisBuilder::near_ttl) is unavailable, and an unanswered command may execute
    /// after later ones sent on a new connection.
    #[must_use]
    pub fn with_resp2(self) -> Self {
        Self { is_resp2: true, ..self }
    }

    /// Returns the host name or IP address, without IPv6 brackets. Empty for a Unix socket.
    pub fn host(&self) -> &str {
        self.address.host()
    }

    /// Returns the port, or 0 for a Unix socket.
    pub const fn port(&self) -> u16 {
        self.address.port
    }

    /// Returns the user, if credentials are set.
    pub fn user(&self) -> Option<&str> {
        self.login.as_ref().map(|login| &*login.user)
    }

    /// Returns the database number.
    pub const fn database(&self) -> u32 {
        self.database
    }

    /// Returns the part that a connector needs.
    pub const fn address(&self) -> &Address {
        &self.address
    }
}

impl Address {
    /// Returns the host name or IP address, without IPv6 brackets. Empty for a Unix socket.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port, or 0 for a Unix socket.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns the path of a Unix socket.
    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// Returns whether the connection must use TLS.
    pub const fn is_tls(&self) -> bool {
        self.is_tls
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // If there is no password, the user name may really be a password whose colon was left out.
        let user = match &self.login {
            Some(login) if login.password.is_empty() => Some(HIDDEN),
            _ => self.user(),
        };
        f.debug_struct("Endpoint")
            .field("address", &self.address)
            .field("user", &user)
            .field("database", &self.database)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for Address {
    /// Writes `host:port` as in a URL, or the path of a Unix socket.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(path) = &self.path {
            write!(f, "{}", path.display())
        } else if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}
