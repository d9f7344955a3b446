//! Real servers, as processes.

#![allow(clippy::disallowed_methods, reason = "it waits for processes, on a thread of its own")]

use std::cell::Cell;
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::TempDir;
use crate::process::free_port;

thread_local! {
    /// Whether this thread starts Valkey instead of Redis, provided that `MTAIO_VALKEY_SERVER` is set.
    pub static IS_VALKEY: Cell<bool> = const { Cell::new(false) };
}

/// A server with its own directory, on a free port. Dropping the handle stops it.
#[derive(Debug)]
pub struct Server {
    program: String,
    folder: TempDir,
    port: u16,
    settings: Vec<String>,
    process: Option<Child>,
}

const START: Duration = Duration::from_mins(1);

impl Server {
    pub fn is_installed() -> io::Result<bool> {
        match Command::new("redis-server").arg("--version").output() {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with options such as `--maxmemory 4mb`.
    pub fn start_with(settings: &[&str]) -> Self {
        Self::start_in(&[], settings)
    }

    /// Starts a server in a directory with these `(name, contents)` files. It reads `server.conf`.
    pub fn start_in(files: &[(&str, &str)], settings: &[&str]) -> Self {
        let folder = TempDir::new();
        for (name, content) in files {
            fs::write(folder.join(name), content).expect("`write` should succeed");
        }
        let settings: Vec<_> = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let valkey = std::env::var("MTAIO_VALKEY_SERVER").ok().filter(|_| IS_VALKEY.get());
        let program = valkey.unwrap_or_else(|| "redis-server".to_owned());
        let mut server = Self { program, folder, port: 0, settings, process: None };
        for _ in 0..20 {
            server.port = free_port();
            if server.try_start() {
                return server;
            }
        }
        panic!("no redis-server would start");
    }

    pub const fn port(&self) -> u16 {
        self.port
    }

    /// The path of a file in the server's folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    pub fn process_id(&self) -> u32 {
        self.process.as_ref().expect("the server should be running").id()
    }

    /// Kills the server to simulate a crash.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().expect("`kill` should succeed");
            process.wait().expect("`wait` should succeed");
        }
    }

    /// Suspends the process until `resume`. The OS still accepts connections and data for it.
    pub fn pause(&self) {
        self.signal("-STOP");
    }

    pub fn resume(&self) {
        self.signal("-CONT");
    }

    fn signal(&self, signal: &str) {
        let process = self.process_id().to_string();
        let status = Command::new("kill").args([signal, &process]).status();
        assert!(status.expect("`kill` should run").success());
    }

    /// Starts it again on the same port, without data.
    pub fn restart(&mut self) {
        self.kill();
        let end = Instant::now() + START;
        while !self.try_start() {
            assert!(Instant::now() < end, "port {} was taken by another process", self.port);
        }
    }

    /// Sends a command, with one argument per word, and returns the raw reply.
    pub fn say(&self, command: &str) -> String {
        self.say_all(&[command]).remove(0)
    }

    /// Sends several commands on one connection.
    pub fn say_all(&self, commands: &[&str]) -> Vec<String> {
        let mut stream = self.connect().expect("should connect");
        commands
            .iter()
            .map(|command| ask(&mut stream, command).expect("the call should succeed"))
            .collect()
    }

    pub fn connect(&self) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(START))?;
        Ok(stream)
    }

    /// Returns whether the server started and bound the port.
    fn try_start(&mut self) -> bool {
        let config = Some(self.path("server.conf")).filter(|config| config.exists());
        let spawned = Command::new(&self.program)
            .args(config)
            .args(["--port", &self.port.to_string(), "--bind", "127.0.0.1"])
            .args(["--save", "", "--appendonly", "no", "--daemonize", "no"])
            .args(self.settings.iter().flat_map(|setting| setting.split(' ')))
            .current_dir(&*self.folder)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let process = match spawned {
            Ok(process) => self.process.insert(process),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                panic!("{} is missing (on Debian: apt-get install redis-server)", self.program)
            }
            Err(error) => panic!("failed to start {}: {error}", self.program),
        };
        let own = format!("process_id:{}\r\n", process.id());
        let end = Instant::now() + START;
        while Instant::now() < end {
            if process.try_wait().expect("`try_wait` should succeed").is_some() {
                self.process = None;
                return false;
            }
            let connected = TcpStream::connect(("127.0.0.1", self.port));
            let answer = connected.and_then(|mut stream| {
                stream.set_read_timeout(Some(Duration::from_secs(1)))?;
                ask(&mut stream, "INFO server")
            });
            match answer {
                Ok(info) if info.contains(&own) || info.starts_with("-NOAUTH") => return true,
                _ => thread::sleep(Duration::from_millis(5)),
            }
        }
        self.kill();
        false
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Sends a RESP2 command, and reads a single-line or bulk string reply.
fn ask(stream: &mut TcpStream, command: &str) -> io::Result<String> {
    let words: Vec<&str> = command.split(' ').collect();
    let mut said = format!("*{}\r\n", words.len());
    for word in words {
        said.push_str(&format!("${}\r\n{word}\r\n", word.len()));
    }
    stream.write_all(said.as_bytes())?;
    let line = read_line(stream)?;
    let size = line.strip_prefix('$').and_then(|size| size.trim_end().parse::<usize>().ok());
    let Some(size) = size else { return Ok(line.trim_end().to_owned()) };
    let mut bulk = vec![0; size + 2];
    stream.read_exact(&mut bulk)?;
    bulk.truncate(size);
    Ok(String::from_utf8_lossy(&bulk).into_owned())
}

fn read_line(stream: &mut TcpStream) -> io::Result<String> {
    let mut line = Vec::new();
    while !line.ends_with(b"\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        line.push(byte[0]);
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}
