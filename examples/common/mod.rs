//! Lets `--runtime` choose the runtime of an example.
//!
//! A copy of an example doesn't need this module: replace `common::block_on(run)` with
//! `mtaio_tokio::block_on(run)?` or `mtaio_smol::block_on(run)?`.

#![allow(dead_code, reason = "each example calls only one of the two functions")]

#[cfg(test)]
#[path = "../tests/output/mod.rs"]
mod output;

#[cfg(not(test))]
use std::env::args_os;

use anyhow::{Result, bail};
use lexopt::{Arg, Parser, ValueExt};
use mtaio::{DynNetwork, DynRuntime};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;

#[cfg(test)]
use self::output::args_os;

/// Runs an example on `tokio` (the default), `smol` or `sim`.
pub(crate) fn block_on(run: impl AsyncFnOnce(DynRuntime) -> Result<()>) -> Result<()> {
    // With `DynRuntime`, the example is compiled once rather than three times.
    match choice()? {
        Choice::Tokio => mtaio_tokio::block_on(|rt| run(DynRuntime::new(&rt)))?,
        Choice::Smol => mtaio_smol::block_on(|rt| run(DynRuntime::new(&rt)))?,
        Choice::Sim => Sim::try_run(0, |rt| run(DynRuntime::new(&rt)))?,
    }
}

/// Like [`block_on`], for an example that needs a network.
pub(crate) fn block_on_network(run: impl AsyncFnOnce(DynNetwork) -> Result<()>) -> Result<()> {
    match choice()? {
        Choice::Tokio => mtaio_tokio::block_on(|rt| run(DynNetwork::new(&rt)))?,
        Choice::Smol => mtaio_smol::block_on(|rt| run(DynNetwork::new(&rt)))?,
        Choice::Sim => Sim::try_run(0, |rt| run(DynNetwork::new(&Net::new(&rt).host("example"))))?,
    }
}

enum Choice {
    Tokio,
    Smol,
    Sim,
}

fn choice() -> Result<Choice> {
    let mut runtime = String::from("tokio");
    let mut parser = Parser::from_iter(args_os());
    while let Some(arg) = parser.next()? {
        match arg {
            Arg::Long("runtime") => runtime = parser.value()?.string()?,
            other => bail!(other.unexpected()),
        }
    }

    match runtime.as_str() {
        "tokio" => Ok(Choice::Tokio),
        "smol" => Ok(Choice::Smol),
        "sim" => Ok(Choice::Sim),
        other => bail!("unknown runtime `{other}`, expected tokio, smol or sim"),
    }
}
