//! The `seats` service on smol.
//!
//! ```text
//! cargo run -p smol-service
//! cargo run -p smol-service -- --serve 127.0.0.1:8080
//! ```
//!
//! The first command runs the service's self-test, and exits with an error if it fails. The second
//! one serves until SIGTERM or Ctrl-C:
//!
//! ```text
//! curl http://127.0.0.1:8080/seats/N10156
//! curl -X PUT -d 60 http://127.0.0.1:8080/seats/N10156
//! curl http://127.0.0.1:8080/metrics
//! ```
//!
//! The live page is at <http://127.0.0.1:8080/live>.

use std::process::ExitCode;

use mtaio_smol::{block_on, shutdown_signal};

fn main() -> ExitCode {
    let outcome = block_on(async |rt| seats::run(&rt, shutdown_signal()?).await);
    seats::exit_code("smol-service", outcome.unwrap_or_else(|error| Err(error.into())))
}
