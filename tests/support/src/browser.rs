//! A real browser: headless Chromium, driven by the DevTools protocol.

#![allow(clippy::disallowed_methods, reason = "it waits for a process, on a thread of its own")]

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use serde_json::{Value as Json, json};

use crate::{LONG, TempDir};

/// A busy machine is slow to start a browser, and the admin page refreshes some figures only every
/// 10 s.
const PATIENCE: Duration = LONG.saturating_mul(6);

/// A browser with one tab, which is closed when this is dropped.
pub struct Browser {
    process: Child,
    commands: ChildStdin,
    replies: Receiver<Json>,
    _profile: TempDir,
    /// The tab.
    session: Option<String>,
    calls: u64,
    /// The errors that the tab has logged.
    errors: Vec<String>,
}

/// Keeps the browser from contacting anything but the pages that it opens.
const OPTIONS: [&str; 9] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--no-default-browser-check",
    "--remote-debugging-pipe",
];

impl Browser {
    pub fn start() -> Self {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let is_there =
            |program: &&str| std::env::split_paths(&path).any(|at| at.join(program).is_file());
        let program = ["chromium", "chromium-browser", "google-chrome"].into_iter().find(is_there);
        let program =
            program.expect("Chromium is missing: install it (on Debian: apt-get install chromium)");
        let profile = TempDir::new();
        // The protocol uses the file descriptors 3 and 4.
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null"#, program]);
        command.args(OPTIONS).arg(format!("--user-data-dir={}", profile.display()));
        // Without this, a page that has not been painted yet loses keys and clicks.
        command.arg("--allow-pre-commit-input");
        if is_root() {
            command.arg("--no-sandbox");
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = command.spawn().expect("the process should start");
        let commands = process.stdin.take().expect("stdio should be piped");
        let output = process.stdout.take().expect("stdio should be piped");
        let (sender, replies) = channel();
        spawn(move || {
            for message in BufReader::new(output).split(0).map_while(Result::ok) {
                let message = serde_json::from_slice(&message).expect("valid JSON");
                if sender.send(message).is_err() {
                    return;
                }
            }
        });
        let (session, errors) = (None, Vec::new());
        let mut browser =
            Self { process, commands, replies, _profile: profile, session, calls: 0, errors };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        let session = browser.call("Target.attachToTarget", attach)["sessionId"].clone();
        browser.session = session.as_str().map(str::to_owned);
        for domain in ["Page", "Runtime", "Log"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser
    }

    /// Calls a method of the protocol.
    pub fn call(&mut self, method: &str, parameters: Json) -> Json {
        self.calls += 1;
        let mut message = json!({ "id": self.calls, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            message["sessionId"] = session.as_str().into();
        }
        write!(self.commands, "{message}\0").expect("the browser should be running");
        loop {
            let reply = self.replies.recv_timeout(PATIENCE);
            let mut reply = reply.unwrap_or_else(|error| panic!("no reply to {method}: {error}"));
            if reply["id"] == self.calls {
                assert!(reply["error"].is_null(), "{method}: {reply}");
                return reply["result"].take();
            }
            self.note(&reply);
        }
    }

    fn note(&mut self, event: &Json) {
        let parameters = &event["params"];
        let is_error = match event["method"].as_str() {
            Some("Runtime.exceptionThrown") => true,
            Some("Runtime.consoleAPICalled") => parameters["type"] == "error",
            Some("Log.entryAdded") => parameters["entry"]["level"] == "error",
            _ => false,
        };
        if is_error {
            self.errors.push(parameters.to_string());
        }
    }

    /// The errors since the last call.
    pub fn take_errors(&mut self) -> Vec<String> {
        // Events come before the reply.
        self.evaluate("0");
        std::mem::take(&mut self.errors)
    }

    pub fn open(&mut self, address: &str) {
        let opened = self.call("Page.navigate", json!({ "url": address }));
        assert!(opened["errorText"].is_null(), "{address}: {opened}");
        self.wait_for("document.readyState === 'complete'");
    }

    pub fn evaluate(&mut self, script: &str) -> Json {
        let arguments = json!({ "expression": script, "returnByValue": true });
        let mut result = self.call("Runtime.evaluate", arguments);
        assert!(result["exceptionDetails"].is_null(), "{script}: {result}");
        result["result"]["value"].take()
    }

    /// The visible text of an element.
    pub fn text(&mut self, selector: &str) -> String {
        let text = self.evaluate(&format!("document.querySelector({selector:?}).innerText"));
        text.as_str().unwrap_or_default().to_owned()
    }

    /// Waits until a condition is true.
    #[track_caller]
    pub fn wait_for(&mut self, condition: &str) {
        self.repeat_until(condition, |browser| browser.evaluate(condition) == true);
    }

    /// Repeats `attempt` until it returns true. `goal` is for the message if it never does.
    #[track_caller]
    pub fn repeat_until(&mut self, goal: &str, mut attempt: impl FnMut(&mut Self) -> bool) {
        let end = Instant::now() + PATIENCE;
        while !attempt(self) {
            if Instant::now() > end {
                let text = self.text("body");
                panic!("`{goal}` stays false\n{:#?}\n{text}", self.errors);
            }
            sleep(Duration::from_millis(20));
        }
    }

    /// Waits until an element contains a text.
    #[track_caller]
    pub fn wait_for_text(&mut self, selector: &str, text: &str) {
        let element = format!("document.querySelector({selector:?})");
        self.wait_for(&format!("Boolean({element}?.innerText.includes({text:?}))"));
    }

    /// What axe-core finds wrong with the page: one line for each rule and element.
    pub fn accessibility_violations(&mut self) -> Vec<String> {
        if self.evaluate("'axe' in window") == false {
            let path = std::env::var_os("MTAIO_AXE_CORE");
            let path = path.expect("axe-core is missing: run `source .ci/install; has_axe_core`");
            let axe = std::fs::read_to_string(path).expect("axe-core should be readable");
            self.evaluate(&format!("{axe};0"));
        }

        let check = "axe.run({ resultTypes: ['violations'] }).then(({ violations }) =>
            violations.flatMap(({ id, nodes }) => nodes.map(node => `${id}: ${node.html}`)))";
        let arguments = json!({ "expression": check, "awaitPromise": true, "returnByValue": true });
        let mut result = self.call("Runtime.evaluate", arguments);
        assert!(result["exceptionDetails"].is_null(), "axe-core failed: {result}");
        serde_json::from_value(result["result"]["value"].take()).expect("a list of strings")
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = write!(self.commands, "{}\0", json!({ "id": 0, "method": "Browser.close" }));
        let end = Instant::now() + LONG;
        while matches!(self.process.try_wait(), Ok(None)) && Instant::now() < end {
            sleep(Duration::from_millis(10));
        }
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Chromium's sandbox doesn't work for root.
fn is_root() -> bool {
    let id = Command::new("id").arg("-u").output();
    id.is_ok_and(|id| id.stdout == b"0\n")
}
