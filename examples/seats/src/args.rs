use std::error::Error;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use lexopt::{Arg, Parser, ValueExt};

const USAGE: &str = "options:
    --serve ADDRESS    serve until a signal, for example on 127.0.0.1:8080; without it the service
                       runs its self-test and ends
    --pause SECONDS    time between a signal and the closing of the listener; /ready fails meanwhile,
                       so that a load balancer sends no more requests; the shutdown may take five times
                       as long; default: 0";

/// The command-line options.
#[derive(Clone, Copy, Debug)]
pub struct Args {
    /// The address to serve on until a signal arrives. Without it, the service runs its self-test.
    pub serve: Option<SocketAddr>,
    /// The delay between a signal and closing the listener. Meanwhile, the service reports that it
    /// is not ready.
    pub pause: Duration,
    /// Stops the server on purpose, to check that the process exits with an error. This option is
    /// undocumented.
    pub end_server: bool,
}

impl Args {
    /// Reads the command line.
    ///
    /// # Errors
    ///
    /// If an option is unknown or its value is invalid.
    pub fn read() -> Result<Self, Box<dyn Error>> {
        let mut args = Self { serve: None, pause: Duration::ZERO, end_server: false };
        let mut parser = Parser::from_env();
        while let Some(arg) = parser.next()? {
            match arg {
                Arg::Long("serve") => args.serve = Some(parser.value()?.parse()?),
                Arg::Long("pause") => args.pause = Duration::from_secs(parser.value()?.parse()?),
                Arg::Long("end-server") => args.end_server = true,
                other => return Err(format!("{}\n{USAGE}", other.unexpected()).into()),
            }
        }
        Ok(args)
    }

    /// The address to listen on. The self-test uses any free port.
    pub fn address(&self) -> SocketAddr {
        self.serve.unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 0)))
    }
}

/// The exit code of a program. An error is printed to standard error.
pub fn exit_code(program: &str, outcome: Result<(), Box<dyn Error>>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{program}: {error}");
            ExitCode::FAILURE
        }
    }
}
