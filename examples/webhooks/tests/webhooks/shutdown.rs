//! The real program gets `SIGTERM` while a request or a delivery hangs.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::{fs, thread};

use mtaio_test::TempDir;
use mtaio_test::process::Process;

const POST: &str = "POST /events HTTP/1.1\r\nhost: hooks\r\ncontent-type: application/json";

#[test]
fn a_request_that_is_cut_off_fails_the_shutdown() {
    on_each_runtime(|runtime| {
        let folder = TempDir::new();
        let (mut service, mut client) = start(runtime, &folder);
        write!(client, "{POST}\r\nexpect: 100-continue\r\ncontent-length: 9\r\n\r\n").unwrap();
        assert_eq!(first_line(&client), "HTTP/1.1 100 Continue");

        assert_eq!(service.stop("TERM").code(), Some(1));
        assert!(service.output().contains("DrainTimeout"));
    });
}

#[test]
fn a_delivery_that_hangs_is_sent_again_after_the_deploy() {
    on_each_runtime(|runtime| {
        let customer = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/hook", customer.local_addr().unwrap());
        let event = format!(r#"{{"event": "1", "customer": "ada", "url": "{url}", "body": "hi"}}"#);

        let folder = TempDir::new();
        let (mut old, mut client) = start(runtime, &folder);
        write!(client, "{POST}\r\ncontent-length: {}\r\n\r\n{event}", event.len()).unwrap();
        assert_eq!(first_line(&client), "HTTP/1.1 202 Accepted");

        let _unanswered = customer.accept().unwrap();
        assert_eq!(old.stop("TERM").code(), Some(0));

        let (mut new, _) = start(runtime, &folder);
        customer.set_nonblocking(true).unwrap();
        new.run_until("it calls the customer again", |_| customer.accept().is_ok());
    });
}

fn on_each_runtime(scenario: fn(&str)) {
    thread::scope(|scope| {
        for runtime in ["tokio", "smol"] {
            scope.spawn(move || scenario(runtime));
        }
    });
}

/// Starts the service with its store in `folder`, and connects to it.
fn start(runtime: &str, folder: &TempDir) -> (Process, TcpStream) {
    let settings = include_str!("../../webhooks.toml")
        .replace("127.0.0.1:8080", "127.0.0.1:0")
        .replace("webhooks.db", folder.join("webhooks.db").to_str().unwrap())
        .replace(r#"timeout = "10s""#, r#"timeout = "1h""#);
    let path = folder.join("webhooks.toml");
    fs::write(&path, settings).unwrap();

    let mut command = Command::new(env!("CARGO_BIN_EXE_webhooks"));
    let mut service = Process::spawn(command.args(["--runtime", runtime]).arg(path));
    service.wait_for_output("listening on ");

    let output = service.output();
    let address = output.lines().find_map(|line| line.strip_prefix("listening on ")).unwrap();
    (service, TcpStream::connect(address).unwrap())
}

fn first_line(stream: &TcpStream) -> String {
    BufReader::new(stream).lines().next().unwrap().unwrap()
}
