use std::fmt;
use std::io;
use std::net::SocketAddr;

use mtaio_runtime::Accept;

use super::network::Topic;
use super::{Connection, Host};
use crate::stall::Held;

/// A listening socket on a [`Host`]. Dropping it closes the port.
#[doc(alias = "TcpListener")]
pub struct Listener {
    host: Host,
    address: SocketAddr,
    id: u64,
}

impl Listener {
    pub(super) const fn new(host: Host, address: SocketAddr, id: u64) -> Self {
        Self { host, address, id }
    }

    /// Waits for the next connection. Returns it with the address of the client.
    ///
    /// # Errors
    ///
    /// `NotConnected` if the host has crashed.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: dropping the future loses no connection.
    pub async fn accept(&self) -> io::Result<(Connection, SocketAddr)> {
        let (net, host, port) = (self.host.net(), self.host.number(), self.address.port());
        let accepted =
            net.until(Topic::Connected(host, port), |network| network.accept(host, port, self.id));
        let process = self.host.process();
        let place = process.stall.gate(Held::Sockets, accepted).await?;

        let connection = Connection::new(net, place, process);
        let client = connection.peer_addr();
        Ok((connection, client))
    }

    /// Returns the address that clients connect to.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

impl Accept for Listener {
    type Stream = Connection;

    async fn accept(&self) -> io::Result<(Connection, SocketAddr)> {
        Self::accept(self).await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let (net, host) = (self.host.net(), self.host.number());
        net.change(|network| network.unlisten(net, host, self.address.port(), self.id));
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("at", &self.local_addr()).finish_non_exhaustive()
    }
}
