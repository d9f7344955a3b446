//! PostgreSQL servers of our own, on free ports of 127.0.0.1.
//!
//! The programs are those in the folder `MTAIO_POSTGRES_BIN`, or else the newest in Debian's
//! `/usr/lib/postgresql`, or else those on the `PATH`.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::process::free_port;

/// Without `fsync`, a killed server still loses the commits that it hasn't written, but the tests don't wait for the disk.
const SETTINGS: &str = "
    listen_addresses = '127.0.0.1'
    unix_socket_directories = ''
    fsync = off
    shared_buffers = 32MB
    max_connections = 200
    wal_level = logical
";

/// A cluster in a temporary folder, whose superuser `postgres` needs no password. It is stopped and deleted when the handle
/// is dropped or this process ends.
#[derive(Debug)]
pub struct Server {
    folder: PathBuf,
    port: u16,
    /// A shell that cleans up once its input is closed.
    janitor: Child,
}

impl Server {
    /// The server for all tests that don't disturb it. Each test uses a separate schema.
    pub fn shared() -> &'static Self {
        static SHARED: LazyLock<Server> = LazyLock::new(Server::start);
        &SHARED
    }

    pub fn start() -> Self {
        let mut server = Self::without_data();
        server.create_cluster();
        let file = server.folder.join("postgresql.conf");
        fs::write(file, SETTINGS).expect("`write` should succeed");
        server.start_on_free_port();
        server
    }

    /// Starts a streaming replica of this server, whose application name is `standby`.
    pub fn start_standby(&self) -> Self {
        let mut standby = Self::without_data();
        let source = format!("--dbname={}?application_name=standby", self.url());
        let options = ["--no-sync", "--checkpoint=fast", "--write-recovery-conf", &source];
        run(standby.command("pg_basebackup").args(options).arg("-D").arg(&standby.folder));
        standby.start_on_free_port();
        standby
    }

    fn without_data() -> Self {
        let folder = std::env::temp_dir().join(unique_name("mtaio_postgres"));
        let janitor = unprivileged(Path::new("sh"))
            .args([
                "-c",
                r#"trap '' INT TERM; read _; "$0" stop -D "$1" -m immediate; rm -rf "$1""#,
            ])
            .args([&program("pg_ctl"), &folder])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the process should start");
        Self { folder, port: 0, janitor }
    }

    /// `initdb` is slow, and nextest runs each test in its own process. So its result is cached beside the test binary.
    fn create_cluster(&self) {
        let options = ["--no-sync", "--auth=trust", "--username=postgres", "--no-locale", "-EUTF8"];
        let version = run(self.command("initdb").arg("--version"));
        let mut key = DefaultHasher::new();
        (version, options).hash(&mut key);
        let binary = std::env::current_exe().expect("the test binary should have a path");
        let archive = binary.with_file_name(format!("initdb-{:x}.tar", key.finish()));

        // Pass it as input, because `nobody` may have no access to its folder.
        if let Ok(input) = File::open(&archive) {
            let unpack = r#"mkdir -m 700 "$0" && tar -xf - -C "$0""#;
            run(unprivileged(Path::new("sh")).args(["-c", unpack]).arg(&self.folder).stdin(input));
            return;
        }

        run(self.command("initdb").args(options));
        // Other tests must not see a partial archive.
        let partial = archive.with_extension(unique_name("partial"));
        run(Command::new("tar").arg("-cf").arg(&partial).arg(".").current_dir(&self.folder));
        fs::rename(partial, archive).expect("`rename` should succeed");
    }

    fn start_on_free_port(&mut self) {
        for _ in 0..5 {
            self.port = free_port();
            if self.try_start() {
                return;
            }
        }
        panic!("PostgreSQL didn't start: {}", self.log());
    }

    fn try_start(&self) -> bool {
        let mut command = self.command("pg_ctl");
        command.args(["start", "-o", &format!("-p {}", self.port), "-l"]);
        let status = command.arg(self.folder.join("log")).stdout(Stdio::null()).status();
        status.expect("`pg_ctl` should run").success()
    }

    /// Stops the server as in a crash: it writes nothing more, and has to recover.
    pub fn kill(&self) {
        run(self.command("pg_ctl").args(["stop", "-m", "immediate"]));
    }

    /// Starts the killed server on the same port.
    pub fn restart(&self) {
        assert!((0..5).any(|_| self.try_start()), "PostgreSQL didn't restart: {}", self.log());
    }

    /// Restarts the server as if it had used up all transaction ids below `next`, which must be a
    /// multiple of 32,768.
    pub fn skip_transaction_ids(&self, next: u32) {
        run(self.command("pg_ctl").args(["stop", "-m", "fast"]));
        run(self.command("pg_resetwal").args(["-x", &next.to_string(), "-D"]).arg(&self.folder));
        self.restart();
    }

    /// Turns a standby into a primary.
    pub fn promote(&self) {
        run(self.command("pg_ctl").arg("promote"));
    }

    pub const fn port(&self) -> u16 {
        self.port
    }

    pub fn url(&self) -> String {
        self.url_as("postgres")
    }

    pub fn url_as(&self, role: &str) -> String {
        format!("postgres://{role}@127.0.0.1:{}/postgres", self.port)
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.join("log")).unwrap_or_default()
    }

    /// Runs statements as the superuser, and returns their rows, with `|` between the columns.
    pub fn sql(&self, statements: &str) -> String {
        let options = ["--no-psqlrc", "--quiet", "--no-align", "--tuples-only"];
        run(self.command("psql").args(options).arg(self.url()).args(["-c", statements]))
    }

    /// Returns what `pg_dump` prints with these options.
    pub fn dump(&self, options: &[&str]) -> String {
        run(self.command("pg_dump").args(options).arg(self.url()))
    }

    /// Runs a script such as a dump, in which each statement commits by itself.
    pub fn restore(&self, script: &str) {
        let file = self.folder.join(unique_name("script"));
        fs::write(&file, script).expect("`write` should succeed");
        let options = ["--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", "--file"];
        run(self.command("psql").args(options).arg(file).arg(self.url()));
    }

    fn command(&self, name: &str) -> Command {
        let mut command = unprivileged(&program(name));
        command.env("PGDATA", &self.folder);
        command
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Waiting closes its input first.
        self.janitor.wait().expect("`wait` should succeed");
    }
}

pub fn unique_name(prefix: &str) -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    format!("{prefix}_{}_{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}

fn program(name: &str) -> PathBuf {
    let debian = || {
        let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
        let folders = versions.map(|version| version.path().join("bin"));
        folders.filter(|folder| folder.join("initdb").exists()).max()
    };
    let folder = std::env::var_os("MTAIO_POSTGRES_BIN").map(PathBuf::from).or_else(debian);
    folder.unwrap_or_default().join(name)
}

/// A command that runs as `nobody` if we are root, since PostgreSQL refuses to run as root.
pub fn unprivileged(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(std::env::temp_dir());
    #[cfg(unix)]
    {
        use std::os::unix::process::CommandExt;

        static NOBODY: LazyLock<Option<(u32, u32)>> = LazyLock::new(|| {
            let id = |args: &[&str]| {
                run(Command::new("id").args(args)).parse().expect("expected a number")
            };
            (id(&["-u"]) == 0).then(|| (id(&["-u", "nobody"]), id(&["-g", "nobody"])))
        });
        if let Some((user, group)) = *NOBODY {
            command.uid(user).gid(group).env("HOME", "/nonexistent");
        }
    }
    command
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
