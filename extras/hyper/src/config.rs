//! Validation shared by the server and the client.

use std::time::Duration;

use mtaio::ConfigError;

/// hyper adds timeouts to an `Instant`, which panics on overflow.
pub(crate) const MAX_DURATION: Duration = Duration::from_hours(365 * 24);

pub(crate) fn check_duration(field: &'static str, value: Duration) -> Result<(), ConfigError> {
    if value.is_zero() || value > MAX_DURATION {
        let expected = "more than zero and at most one year";
        return Err(ConfigError::new(field, format!("{value:?}"), expected));
    }
    Ok(())
}

pub(crate) fn check_count(field: &'static str, value: usize) -> Result<(), ConfigError> {
    if value == 0 { Err(ConfigError::new(field, "0", "1 or more")) } else { Ok(()) }
}
