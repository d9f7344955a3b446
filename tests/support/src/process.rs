//! Child processes and their ports.

#![allow(clippy::disallowed_methods, reason = "real processes run in real time")]

use std::fs::{self, File};
use std::net::TcpListener;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{array, env, thread};

use crate::TempDir;

/// RabbitMQ can take minutes to start on an overloaded machine.
const TIMEOUT: Duration = Duration::from_mins(8);

/// A child process, which is killed on drop. A failing test prints the end of its output.
pub struct Process {
    child: Child,
    name: String,
    folder: TempDir,
}

impl Process {
    pub fn spawn(command: &mut Command) -> Self {
        let name = command.get_program().to_string_lossy().into_owned();
        let folder = TempDir::new();
        let output = File::create(folder.join("output")).unwrap();

        command.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output);
        let child = command.spawn().unwrap_or_else(|error| panic!("can't start {name}: {error}"));
        Self { child, name, folder }
    }

    /// The complete lines of its stdout and stderr so far.
    pub fn output(&self) -> String {
        let bytes = fs::read(self.folder.join("output")).unwrap();
        let end = bytes.iter().rposition(|byte| *byte == b'\n').unwrap_or(0);
        String::from_utf8_lossy(&bytes[..end]).into_owned()
    }

    /// Waits for a condition, and fails if the process exits first.
    pub fn run_until(&mut self, what: &str, mut condition: impl FnMut(&Self) -> bool) {
        wait_until(what, || {
            let exit = self.child.try_wait().unwrap();
            assert_eq!(exit, None, "{} should run until {what}", self.name);
            condition(self)
        });
    }

    pub fn wait_for_output(&mut self, text: &str) {
        self.run_until(&format!("it prints {text:?}"), |process| process.output().contains(text));
    }

    /// Sends a signal, such as `INT`.
    pub fn signal(&self, signal: &str) {
        let kill = format!("kill -s {signal} {}", self.child.id());
        assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    }

    /// Sends a signal, and waits for the process to exit.
    pub fn stop(&mut self, signal: &str) -> ExitStatus {
        self.signal(signal);
        wait_until(&format!("{} exits", self.name), || self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();

        if thread::panicking() {
            let output = self.output();
            let lines: Vec<_> = output.lines().filter(|line| !line.starts_with("stored")).collect();
            eprintln!("--- {}\n{}", self.name, lines[lines.len().saturating_sub(40)..].join("\n"));
        }
    }
}

/// A command that starts the running test binary again, through the emulator that `.ci/code/emulate`
/// names if the kernel can't run it.
pub fn this_binary() -> Command {
    let binary = env::current_exe().expect("the test binary should exist");
    let Some(emulator) = env::var_os("MTAIO_EMULATOR") else {
        return Command::new(binary);
    };

    let mut command = Command::new(emulator);
    command.arg(binary);
    command
}

/// A port of 127.0.0.1 that is free now.
pub fn free_port() -> u16 {
    let [port] = free_ports();
    port
}

/// Distinct ports of 127.0.0.1 that are free now.
pub fn free_ports<const N: usize>() -> [u16; N] {
    let listeners = array::from_fn(|_| TcpListener::bind("127.0.0.1:0").unwrap());
    listeners.map(|listener| listener.local_addr().unwrap().port())
}

pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < TIMEOUT, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(200));
    }
}

/// Runs a test in a child process that may open 64 files. Returns `false` in that child.
#[cfg(target_os = "linux")]
pub fn rerun_with_few_descriptors(test: &str) -> bool {
    rerun_with_ulimit(test, "-n 64")
}

/// Runs a test in a child process that may map 128 MiB beyond the size of its binary. Returns
/// `false` in that child, and wherever the test has to run without the limit.
pub fn rerun_with_little_memory(test: &str) -> bool {
    // The limit would count an emulator's own memory too.
    if !cfg!(target_os = "linux") || env::var_os("MTAIO_EMULATOR").is_some() {
        return false;
    }

    let binary = env::current_exe().and_then(fs::metadata).expect("the test binary should exist");
    rerun_with_ulimit(test, &format!("-v {}", binary.len() / 1024 + 128 * 1024))
}

fn rerun_with_ulimit(test: &str, limit: &str) -> bool {
    if env::var_os("MTAIO_ULIMIT").is_some() {
        return false;
    }

    let binary = this_binary();
    let output = Command::new("sh")
        .args(["-c", r#"ulimit $MTAIO_ULIMIT && exec "$0" "$@""#])
        .arg(binary.get_program())
        .args(binary.get_args())
        .args([test, "--include-ignored"])
        .env("MTAIO_ULIMIT", limit)
        // Otherwise, glibc reserves 64 MiB of address space for each thread.
        .env("MALLOC_ARENA_MAX", "1")
        // A panic deadlocks if it runs out of memory while it prints a backtrace.
        .env("RUST_BACKTRACE", "0")
        .output()
        .expect("the shell should start");
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
    true
}
