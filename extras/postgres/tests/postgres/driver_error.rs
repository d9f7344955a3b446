//! The message of a driver's error.

use std::error::Error;
use std::{fmt, io};

use mtaio_postgres::driver::DriverError;

/// Like the errors of tokio-postgres, it leaves its cause to `source`.
#[derive(Debug)]
struct Connecting(io::Error);

impl fmt::Display for Connecting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("error connecting")
    }
}

impl Error for Connecting {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.0)
    }
}

#[test]
fn the_alternate_format_adds_the_causes() {
    let error = DriverError::other(Connecting(io::Error::other("no route")));
    assert_eq!(error.to_string(), "error connecting");
    assert_eq!(format!("{error:#}"), "error connecting: no route");
}
