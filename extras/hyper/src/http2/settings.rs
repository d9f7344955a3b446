use std::time::Duration;

use mtaio::ConfigError;

use crate::config::{MAX_DURATION, check_duration};

pub(crate) const MIB: u32 = 1024 * 1024;

/// The protocol's initial window. A connection's window can't be made smaller.
const MIN_WINDOW: u32 = 65_535;
const MAX_WINDOW: u32 = (1 << 31) - 1;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Http2Settings {
    pub(crate) ping_interval: Option<Duration>,
    pub(crate) ping_timeout: Duration,
    pub(crate) stream_window: u32,
    pub(crate) connection_window: u32,
}

impl Http2Settings {
    /// The ping timeout to give to hyper, which has no way to turn it off.
    pub(crate) const NO_PING_TIMEOUT: Duration = MAX_DURATION;

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if let Some(interval) = self.ping_interval {
            check_duration("ping_interval", interval)?;
        }
        check_duration("ping_timeout", self.ping_timeout)?;
        check_window("stream_window", self.stream_window)?;
        check_window("connection_window", self.connection_window)
    }
}

fn check_window(field: &'static str, bytes: u32) -> Result<(), ConfigError> {
    if (MIN_WINDOW..=MAX_WINDOW).contains(&bytes) {
        Ok(())
    } else {
        Err(ConfigError::new(field, bytes.to_string(), "65535 to 2147483647 bytes"))
    }
}
