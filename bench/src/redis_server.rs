//! A Redis server without persistence, on a free port of 127.0.0.1.

use std::io;

use mtaio_test::redis::Server;

/// Dropping it stops the server.
pub struct RedisServer(pub Server);

impl RedisServer {
    /// Returns `None` if `redis-server` is not installed.
    pub fn start() -> io::Result<Option<Self>> {
        Ok(Server::is_installed()?.then(|| Self(Server::start())))
    }

    pub fn url(&self) -> String {
        self.0.url()
    }
}
