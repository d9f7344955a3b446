//! Talks to a real server.

use std::io::{Read, Write};

use mtaio_test::redis::Server;

/// Sends commands on a new connection, and reads until the reply to `ECHO the-end`.
pub(crate) fn ask(server: &Server, commands: &str) -> String {
    let mut stream = server.connect().expect("should connect");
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
