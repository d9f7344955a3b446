//! PgBouncer in transaction mode, on a free port of 127.0.0.1.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread;

use mtaio_test::postgres::{Server, unique_name, unprivileged};
use mtaio_test::process::free_port;

/// Runs PgBouncer until the shell's input is closed. Only PgBouncer keeps the log's pipe open.
const SUPERVISOR: &str = r#"PATH=$PATH:/usr/sbin; pgbouncer "$0" & exec 2>&-; trap '' INT TERM; read _; kill -9 $!; wait"#;

/// It is killed when the handle is dropped or this process ends.
pub(crate) struct PgBouncer {
    port: u16,
    supervisor: Child,
}

impl PgBouncer {
    pub(crate) fn start(server: &Server) -> Self {
        (0..5).find_map(|_| Self::try_start(server)).expect("PgBouncer should start")
    }

    fn try_start(server: &Server) -> Option<Self> {
        let port = free_port();
        let file = std::env::temp_dir().join(unique_name("mtaio_pgbouncer"));
        let settings = format!(
            "[databases]
             postgres = host=127.0.0.1 port={} user=postgres
             [pgbouncer]
             listen_addr = 127.0.0.1
             listen_port = {port}
             unix_socket_dir =
             auth_type = any
             pool_mode = transaction
             server_round_robin = 1",
            server.port()
        );
        fs::write(&file, settings).expect("`write` should succeed");

        let mut shell = unprivileged(Path::new("sh"));
        shell.args(["-c", SUPERVISOR]).arg(&file).stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut pooler =
            Self { port, supervisor: shell.spawn().expect("the process should start") };
        let log = BufReader::new(pooler.supervisor.stderr.take().expect("stdio should be piped"));
        let mut lines = log.lines().map_while(Result::ok).inspect(|line| println!("{line}"));
        let is_up = lines.any(|line| line.contains("process up"));
        thread::spawn(move || lines.for_each(drop));

        fs::remove_file(file).expect("`remove_file` should succeed");
        is_up.then_some(pooler)
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres", self.port)
    }
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        // Waiting closes its input first.
        self.supervisor.wait().expect("`wait` should succeed");
    }
}
