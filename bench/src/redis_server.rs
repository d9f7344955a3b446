//! A Redis server without persistence, on a free port of 127.0.0.1.

use std::io;

use mtaio_test::redis::Server;

/// Dropping it stops the server.
pub(crate) struct RedisServer(pub(crate) Server);

impl RedisServer {
    /// Returns `None` if `redis-server` is not installed.
    pub(crate) fn start() -> io::Result<Option<Self>> {
        Ok(Server::is_installed()?.then(|| Self(Server::start())))
    }

    pub(crate) fn url(&self) -> String {
        self.0.url()
    }
}
