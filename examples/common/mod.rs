//! Lets `--runtime` choose the runtime of an example.
//!
//! A copy of an example doesn't need this module: replace `common::block_on(run)` with
//! `mtaio_tokio::block_on(run)?` or `mtaio_smol::block_on(run)?`.

#[cfg(test)]
#[path = "../tests/output/mod.rs"]
mod output;

#[cfg(not(test))]
use std::env::args_os;

use anyhow::{Result, bail};
use lexopt::{Arg, Parser, ValueExt};
use mtaio::DynRuntime;
use mtaio_sim::Sim;

#[cfg(test)]
use self::output::args_os;

/// Runs an example on `tokio` (the default), `smol` or `sim`.
pub(crate) fn block_on(run: impl AsyncFnOnce(DynRuntime) -> Result<()>) -> Result<()> {
    let mut runtime = String::from("tokio");
    let mut parser = Parser::from_iter(args_os());
    while let Some(arg) = parser.next()? {
        match arg {
            Arg::Long("runtime") => runtime = parser.value()?.string()?,
            other => bail!(other.unexpected()),
        }
    }

    // With `DynRuntime`, the example is compiled once rather than three times.
    match runtime.as_str() {
        "tokio" => mtaio_tokio::block_on(|rt| run(DynRuntime::new(&rt)))?,
        "smol" => mtaio_smol::block_on(|rt| run(DynRuntime::new(&rt)))?,
        "sim" => Sim::try_run(0, |rt| run(DynRuntime::new(&rt)))?,
        other => bail!("unknown runtime `{other}`, expected tokio, smol or sim"),
    }
}
