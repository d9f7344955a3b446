//! Checks of the names and durations that callers pass.

use std::time::Duration;

use mtaio::ConfigError;

const MAX_NAME: usize = 200;

/// Checks the name of a queue, a group or a step, an id or a key.
pub(crate) fn check_name(field: &'static str, name: &str) -> Result<(), ConfigError> {
    check_length(field, name, MAX_NAME, "1 to 200 bytes")
}

/// `range` describes `1..=max` for the error.
pub(crate) fn check_length(
    field: &'static str,
    text: &str,
    max: usize,
    range: &'static str,
) -> Result<(), ConfigError> {
    if text.is_empty() || text.len() > max {
        return Err(ConfigError::new(field, format!("{} bytes", text.len()), range));
    }
    Ok(())
}

pub(crate) fn check_not_zero(
    field: &'static str,
    time: Option<Duration>,
) -> Result<(), ConfigError> {
    match time {
        Some(Duration::ZERO) => Err(ConfigError::new(field, "0s", "more than zero")),
        _ => Ok(()),
    }
}
