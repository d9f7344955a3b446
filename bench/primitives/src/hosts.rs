//! Lets one benchmark run on tokio and on smol.

use std::sync::Arc;

use mtaio::Runtime;
use mtaio_smol::Smol;
use mtaio_tokio::Tokio;
use smol::Executor;

use crate::Outcome;
use crate::harness::{Side, TokioHost};
use crate::smol_host::smol_side;

pub(crate) trait Host {
    type Adapter: Runtime;

    fn adapter(&self) -> Self::Adapter;

    /// Times `body` in a task.
    fn timed<F>(&self, body: impl Fn(u64) -> F + 'static) -> Side
    where
        F: Future<Output = Outcome> + Send + 'static;
}

impl Host for TokioHost {
    type Adapter = Tokio;

    fn adapter(&self) -> Tokio {
        self.adapter.clone()
    }

    fn timed<F>(&self, body: impl Fn(u64) -> F + 'static) -> Side
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.side(body)
    }
}

/// An executor that runs on the calling thread.
#[derive(Default)]
pub(crate) struct SmolHost(Arc<Executor<'static>>);

impl Host for SmolHost {
    type Adapter = Smol;

    fn adapter(&self) -> Smol {
        Smol::new(&self.0)
    }

    fn timed<F>(&self, body: impl Fn(u64) -> F + 'static) -> Side
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        smol_side(&self.0, body)
    }
}
