//! The errors of a run.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use mtaio::{ConfigError, JoinError};
use thiserror::Error;

use super::args::ArgsError;
use super::csv::{InputError, Malformed};
use super::lookups::LookupError;

#[derive(Debug, Error)]
pub enum Failure {
    #[error("{0} (try --help)")]
    Args(#[from] ArgsError),
    #[error(transparent)]
    Input(#[from] InputError),
    #[error("{path}: cannot be written: {error}", path = path.display())]
    Unwritable { path: PathBuf, error: io::Error },
    #[error("{path}: cannot resume from line {number}: {reason}", path = path.display())]
    Resume { path: PathBuf, number: u64, reason: String },
    #[error("row {row} was written by a run with other flights")]
    OtherFlights { row: u64 },
    #[error("metrics cannot be served at `{address}`: {error}")]
    Metrics { address: String, error: io::Error },
    #[error("metrics cannot be served: {0}")]
    Server(io::Error),
    #[error("the report cannot be written: {0}")]
    Output(io::Error),
    #[error("the runtime cannot be started: {0}")]
    Runtime(io::Error),
    #[error(transparent)]
    Simulation(#[from] mtaio_sim::Failure),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("reading the rows failed: {0}")]
    Reading(JoinError),
    #[error("writing a file failed: {0}")]
    Writing(JoinError),
    /// A malformed row, which does not end the run.
    #[error(transparent)]
    Malformed(#[from] Arc<Malformed>),
    #[error("a lookup failed: {0:#}")]
    Lookup(#[from] LookupError),
    #[error("a lookup panicked")]
    LookupPanicked,
    #[error("a stage failed: {0}")]
    Stage(String),
}

impl Failure {
    /// 2 for user errors, otherwise 1.
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Args(_)
            | Self::Input(_)
            | Self::Unwritable { .. }
            | Self::Resume { .. }
            | Self::OtherFlights { .. }
            | Self::Metrics { .. } => 2,
            _ => 1,
        }
    }
}
