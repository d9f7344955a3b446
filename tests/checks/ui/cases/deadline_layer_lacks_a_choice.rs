use std::time::Duration;

use mtaio::{ConfigError, DynRuntime};
use mtaio_http::ReceiveDeadline;

fn add_layer(_layer: impl tower_layer::Layer<()>) {}

fn protect(rt: &DynRuntime) -> Result<(), ConfigError> {
    add_layer(ReceiveDeadline::new(rt, Duration::from_secs(5))?);
    Ok(())
}

fn main() {}
