//! A real server, as a process.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// A server on a free port. Dropping the handle stops it.
pub(crate) struct Server {
    process: Child,
    port: u16,
}

impl Server {
    pub(crate) fn start() -> Self {
        let mut tries = (0..20).filter_map(|_| Self::try_start());
        tries.next().expect("redis-server should start")
    }

    fn try_start() -> Option<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port should be free");
        let port = listener.local_addr().expect("the socket should be bound").port();
        drop(listener);
        let spawned = Command::new("redis-server")
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1"])
            .args(["--save", "", "--appendonly", "no", "--daemonize", "no"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let process = match spawned {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                panic!("redis-server is missing (on Debian: apt-get install redis-server)")
            }
            spawned => spawned.expect("redis-server should start"),
        };
        let mut server = Self { process, port };
        // Another process may have taken the port.
        let own = format!("process_id:{}\r\n", server.process.id());
        let end = Instant::now() + Duration::from_secs(10);
        while Instant::now() < end && server.process.try_wait().ok().flatten().is_none() {
            if TcpStream::connect(("127.0.0.1", port)).is_ok() {
                let info = server.ask("INFO server\r\nECHO the-end\r\n");
                return info.contains(&own).then_some(server);
            }
            thread::sleep(Duration::from_millis(5));
        }
        None
    }

    pub(crate) fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).expect("should connect");
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("valid duration");
        stream
    }

    /// Sends commands on a new connection, and reads until the reply to `ECHO the-end`.
    pub(crate) fn ask(&self, commands: &str) -> String {
        let mut stream = self.connect();
        stream.write_all(commands.as_bytes()).expect("`write_all` should succeed");
        let mut replies = Vec::new();
        while !replies.ends_with(b"the-end\r\n") {
            let mut some = [0; 4096];
            let count = stream.read(&mut some).expect("`read` should succeed");
            assert!(count > 0, "the server closed the connection");
            replies.extend_from_slice(&some[..count]);
        }
        String::from_utf8_lossy(&replies).into_owned()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
