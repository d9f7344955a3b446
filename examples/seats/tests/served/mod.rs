//! Tests for both services, run against the real binaries.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use crate::PROGRAM;

/// Long enough for the service to react.
const SOON: Duration = Duration::from_millis(50);

/// A service that runs until it is dropped.
pub struct Served {
    program: Child,
    address: SocketAddr,
}

impl Served {
    /// Starts `program` on a free port, with at most `files` open files.
    pub fn start(program: &str, files: u32) -> Self {
        let line = format!("ulimit -n {files}; exec {program} --serve 127.0.0.1:0");
        let mut command = Command::new("sh");
        let mut program = command
            .args(["-c", &line])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut first = String::new();
        BufReader::new(program.stdout.as_mut().unwrap()).read_line(&mut first).unwrap();
        let address = first.trim().strip_prefix("serving on ").unwrap().parse().unwrap();
        Self { program, address }
    }

    pub fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        stream
    }

    /// Sends a request on a new connection and returns the whole response.
    pub fn ask(&self, request: &str) -> String {
        let mut stream = self.connect();
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    pub fn terminate(&self) {
        self.signal("-TERM");
    }

    fn signal(&self, signal: &str) {
        let pid = self.program.id().to_string();
        assert!(Command::new("kill").args([signal, &pid]).status().unwrap().success());
    }

    /// Waits for the process to exit, and returns whether it succeeded.
    pub fn has_succeeded(mut self) -> bool {
        self.program.wait().unwrap().success()
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        let _ = self.program.kill();
        let _ = self.program.wait();
    }
}

/// Reads one response with a body of known length.
fn read_response(stream: &mut TcpStream) -> String {
    let mut response = Vec::new();
    let mut byte = [0];
    while !response.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte).unwrap();
        response.push(byte[0]);
    }
    let head = String::from_utf8(response).unwrap().to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    stream.read_exact(&mut body).unwrap();
    head + &String::from_utf8(body).unwrap()
}

#[test]
fn the_self_test_completes_every_step() {
    let output = Command::new(PROGRAM).output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "the self-test failed:\n{stdout}{stderr}");

    let mut lines = stdout.lines();
    for step in [
        "200 concurrent calls returned the correct seats",
        "changed seats are visible to all clients",
        "metrics are complete",
        "shutting down; the call in flight completed",
        "closed",
    ] {
        assert!(lines.any(|line| line == step), "`{step}` is missing or out of order:\n{stdout}");
    }
}

/// Tests the forms of requests that clients and proxies send.
#[test]
fn ordinary_requests_are_answered() {
    let service = Served::start(PROGRAM, 256);
    let ask = |line: &str, rest: &str| {
        service.ask(&format!("{line} HTTP/1.1\r\nhost: seats\r\nconnection: close\r\n{rest}"))
    };
    assert!(ask("GET /ready", "\r\n").starts_with("HTTP/1.1 200"));
    let with_query = ask("GET /seats/N10156?from=home", "\r\n");
    assert!(with_query.starts_with("HTTP/1.1 200") && with_query.ends_with("\r\n\r\n55"));
    let unknown = ask("GET /seats/N404", "\r\n");
    assert!(unknown.starts_with("HTTP/1.1 404") && unknown.ends_with("\r\n\r\nNot Found"));
    let head = ask("HEAD /seats/N10156", "\r\n");
    assert!(head.starts_with("HTTP/1.1 200") && head.ends_with("\r\n\r\n"), "{head}");
    let chunked = "transfer-encoding: chunked\r\n\r\n1\r\n6\r\n1\r\n0\r\n0\r\n\r\n";
    let changed = ask("PUT /seats/N10156", chunked);
    assert!(changed.starts_with("HTTP/1.1 200") && changed.ends_with("\r\n\r\n60"), "{changed}");
    assert!(ask("DELETE /seats/N10156", "\r\n").starts_with("HTTP/1.1 405"));
    assert!(ask("GET /live", "\r\n").contains("\r\n\r\n<!doctype html>"));
    assert!(ask("GET /live.json", "\r\n").contains("\r\n\r\n{\"title\":\"seats\","));
}

/// After a signal, requests in flight on persistent connections are answered, and the responses
/// announce that the connection closes.
#[test]
fn requests_in_flight_are_answered_after_a_signal() {
    let service = Served::start(PROGRAM, 1024);
    let mut kept: Vec<_> = (0..20).map(|_| service.connect()).collect();
    for stream in &mut kept {
        stream.write_all(b"GET /seats/N102UW HTTP/1.1\r\nhost: seats\r\n\r\n").unwrap();
        assert!(read_response(stream).ends_with("182"));
    }
    for stream in &mut kept {
        let half = b"PUT /seats/N102UW HTTP/1.1\r\nhost: seats\r\ncontent-length: 3\r\n\r\n1";
        stream.write_all(half).unwrap();
    }
    sleep(SOON);
    service.terminate();
    while TcpStream::connect(service.address).is_ok() {
        sleep(SOON);
    }
    sleep(SOON);
    for stream in &mut kept {
        stream.write_all(b"83").unwrap();
        let response = read_response(stream);
        assert!(response.contains("connection: close"), "{response}");
    }
    assert!(service.has_succeeded());
}

/// Handlers have a timeout, so it takes a client that stops reading to hold up the drain.
#[test]
fn a_response_that_is_cut_off_fails_the_shutdown() {
    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    const ZERO_WINDOW: &[u8] = b"\0\0\x06\x04\0\0\0\0\0\0\x04\0\0\0\0";
    const GET_LIVE: &[u8] = b"\0\0\x10\x01\x05\0\0\0\x01\x82\x86\x04\x05/live\x01\x05seats";
    const HEADERS: u8 = 1;

    let mut service = Served::start(PROGRAM, 256);
    let mut stream = service.connect();
    stream.write_all(&[PREFACE, ZERO_WINDOW, GET_LIVE].concat()).unwrap();

    // Skip frames until the response begins.
    let mut head = [0; 9];
    while head[3] != HEADERS {
        stream.read_exact(&mut head).unwrap();
        let length = u16::from_be_bytes([head[1], head[2]]);
        stream.read_exact(&mut vec![0; length.into()]).unwrap();
    }

    service.terminate();
    let output = std::io::read_to_string(service.program.stdout.take().unwrap()).unwrap();
    assert!(output.contains("cache: "), "the resources should still close:\n{output}");
    assert_eq!(service.program.wait().unwrap().code(), Some(1));
}

/// The first signal starts the graceful shutdown, including its delay. Only Ctrl-C cuts it short.
#[test]
fn a_shutdown_survives_another_sigterm_but_not_ctrl_c() {
    let mut service = Served::start(&format!("{PROGRAM} --pause 60"), 256);
    let ready = "GET /ready HTTP/1.1\r\nhost: seats\r\nconnection: close\r\n\r\n";
    service.terminate();
    while !service.ask(ready).starts_with("HTTP/1.1 503") {
        sleep(SOON);
    }

    service.terminate();
    sleep(SOON);
    assert!(service.ask(ready).starts_with("HTTP/1.1 503"), "the shutdown should continue");

    // Ctrl-C is ignored for a second after the first signal.
    while service.program.try_wait().unwrap().is_none() {
        service.signal("-INT");
        sleep(SOON);
    }
    assert_eq!(service.program.wait().unwrap().code(), Some(1));
}

#[test]
fn keep_alive_ends_while_the_listener_is_still_open() {
    let service = Served::start(&format!("{PROGRAM} --pause 60"), 256);
    let ask = || {
        let mut stream = service.connect();
        stream.write_all(b"GET /ready HTTP/1.1\r\nhost: seats\r\n\r\n").unwrap();
        read_response(&mut stream)
    };
    assert!(!ask().contains("connection: close"));

    service.terminate();
    while !ask().starts_with("http/1.1 503") {
        sleep(SOON);
    }
    assert!(ask().contains("connection: close"));
}

/// If the server stops, the process exits.
#[test]
fn it_ends_with_its_server() {
    let mut command = Command::new(PROGRAM);
    let ended = command.args(["--serve", "127.0.0.1:0", "--end-server"]).output().unwrap();
    assert_eq!(ended.status.code(), Some(1));
    let errors = String::from_utf8(ended.stderr).unwrap();
    assert!(errors.contains("`http server` ended before it was told to stop"), "{errors}");
}

/// A service that ran out of file descriptors accepts again when some are free.
#[test]
fn it_accepts_again_after_running_out_of_files() {
    let service = Served::start(PROGRAM, 40);
    let many: Vec<_> = (0..60).map(|_| service.connect()).collect();
    sleep(SOON);
    drop(many);
    let request = "GET /ready HTTP/1.1\r\nhost: seats\r\nconnection: close\r\n\r\n";
    assert!(service.ask(request).starts_with("HTTP/1.1 200"));
}
