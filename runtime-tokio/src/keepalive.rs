//! TCP keepalive. It detects a peer that has vanished, and keeps NATs from forgetting a quiet connection.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

/// With the usual 8 to 10 probes, a quiet connection fails about two minutes after its peer's last packet.
pub(crate) fn enable(socket: &SockRef<'_>) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(Duration::from_secs(30));
    #[cfg(any(
        target_os = "android",
        target_os = "freebsd",
        target_os = "ios",
        target_os = "linux",
        target_os = "macos",
        target_os = "windows",
    ))]
    let keepalive = keepalive.with_interval(Duration::from_secs(10));
    socket.set_tcp_keepalive(&keepalive)
}
