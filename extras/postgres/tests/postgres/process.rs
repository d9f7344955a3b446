//! Child processes that a test talks to in lines, and can freeze and kill.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;

/// A process that is killed when the handle is dropped.
///
/// Its program must exit at the end of its input, so that it doesn't outlive a test that is killed itself.
pub(crate) struct Process {
    child: Child,
    lines: Arc<Mutex<Vec<String>>>,
    reader: Option<JoinHandle<()>>,
}

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = spawned.unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let output = BufReader::new(child.stdout.take().expect("stdio should be piped"));
        let lines = Arc::<Mutex<Vec<String>>>::default();
        let reader = thread::spawn({
            let lines = Arc::clone(&lines);
            move || output.lines().map_while(Result::ok).for_each(|line| lines.lock().push(line))
        });
        Self { child, lines, reader: Some(reader) }
    }

    pub(crate) fn send(&mut self, line: &str) {
        let input = self.child.stdin.as_mut().expect("stdio should be piped");
        writeln!(input, "{line}").expect("the process should be running");
    }

    /// Returns the rest of each line of its output that starts with `prefix`. Panics if the process has exited.
    pub(crate) fn values(&mut self, prefix: &str) -> Vec<String> {
        self.assert_running();
        let lines = self.lines.lock();
        lines.iter().filter_map(|line| line.strip_prefix(prefix)).map(str::to_owned).collect()
    }

    pub(crate) fn count(&mut self, prefix: &str) -> usize {
        self.values(prefix).len()
    }

    /// Sends `SIGSTOP`, and `SIGCONT` when the result is dropped.
    pub(crate) fn freeze(&mut self) -> Frozen<'_> {
        let script =
            r#"trap '' HUP INT TERM; kill -STOP "$0" && echo stopped; read _; kill -CONT "$0""#;
        let mut shell = Command::new("sh")
            .args(["-c", script, &self.child.id().to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the process should start");
        let reply =
            BufReader::new(shell.stdout.take().expect("stdio should be piped")).lines().next();
        let frozen = Frozen { _process: self, shell };
        assert!(reply.is_some(), "the process should have stopped");
        frozen
    }

    /// Sends `SIGKILL`, and returns all of its output. Panics if the process has exited.
    pub(crate) fn kill(mut self) -> Vec<String> {
        self.assert_running();
        self.end();
        std::mem::take(&mut self.lines.lock())
    }

    fn assert_running(&mut self) {
        if let Some(status) = self.child.try_wait().expect("`try_wait` should succeed") {
            self.end();
            let lines = self.lines.lock();
            panic!(
                "the process ended with {status}: {:#?}",
                &lines[lines.len().saturating_sub(10)..]
            );
        }
    }

    fn end(&mut self) {
        self.child.kill().expect("`kill` should succeed");
        self.child.wait().expect("`wait` should succeed");
        if let Some(reader) = self.reader.take() {
            reader.join().expect("the task should not panic");
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

/// A stopped process.
pub(crate) struct Frozen<'a> {
    _process: &'a mut Process,
    /// Continues the process once its own input is closed, which happens even if the test is killed.
    shell: Child,
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        // Waiting closes its input first.
        self.shell.wait().expect("`wait` should succeed");
    }
}
