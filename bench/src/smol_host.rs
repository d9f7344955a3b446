//! Runs the side of a benchmark on smol.

use std::sync::Arc;
use std::time::Instant;

use smol::Executor;

use crate::harness::{Outcome, Side};

/// Times `body` in a task, like [`TokioHost::side`](crate::harness::TokioHost::side).
pub(crate) fn smol_side<F>(
    executor: &Arc<Executor<'static>>,
    body: impl Fn(u64) -> F + 'static,
) -> Side
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let executor = Arc::clone(executor);
    Box::new(move |count| {
        let start = Instant::now();
        smol::block_on(executor.run(executor.spawn(body(count))))?;
        Ok(start.elapsed().as_nanos() as f64)
    })
}
