//! Calls the function of a `batch_each` stage, once or with retries.

use std::pin::pin;

use mtaio_runtime::__private::PanicLog;
use mtaio_runtime::{DynRuntime, Panic};

use super::each::BatchFunction;
use crate::contain::{Contained, discard};
use crate::macros::debug_shows;
use crate::pipeline::error::Fault;
use crate::policy::{Classify, Listener, RetryEach};

/// The retry of a [`batch_each`](crate::pipeline::Builder::batch_each) stage, which resends only the items
/// that failed.
pub struct BatchRetry<C, L> {
    pub(super) rt: DynRuntime,
    pub(super) retry: RetryEach<C, L>,
}

/// One result for each item of a batch, in order.
type Results<Out, Err> = Vec<Result<Out, Fault<Err>>>;

/// A way to call a [`BatchFunction`]: `()` for a single attempt, or [`BatchRetry`].
#[allow(unnameable_types, reason = "internal: users only rely on its implementations")]
pub trait CallBatch<In, F: BatchFunction<In>>: Send + Sync {
    fn call_batch(
        &self,
        f: &F,
        items: Vec<In>,
    ) -> impl Future<Output = Results<F::Out, F::Err>> + Send;
}

impl<In: Send, F: BatchFunction<In>> CallBatch<In, F> for () {
    async fn call_batch(&self, f: &F, items: Vec<In>) -> Results<F::Out, F::Err> {
        let count = items.len();
        match Contained::new(call_checked(f, items)).await {
            Ok(results) => results.into_iter().map(|it| it.map_err(Fault::Error)).collect(),
            Err(panic) => (0..count).map(|_| Err(copy_of(&panic))).collect(),
        }
    }
}

impl<In, F, C, L> CallBatch<In, F> for BatchRetry<C, L>
where
    In: Clone + Send,
    F: BatchFunction<In>,
    C: Classify<F::Err> + Send + Sync,
    L: Listener,
{
    async fn call_batch(&self, f: &F, items: Vec<In>) -> Results<F::Out, F::Err> {
        // Kept outside the attempts, so that a panic fails only the items without a final result.
        let mut results: Vec<_> = items.iter().map(|_| None).collect();
        let panic = Contained::new(self.attempts(f, items, &mut results)).await.err();

        let results = results.into_iter().filter_map(|result| match result {
            Some(result) => Some(result.map_err(Fault::Error)),
            None => panic.as_ref().map(|panic| Err(copy_of(panic))),
        });
        let results = results.collect();
        discard(panic);
        results
    }
}

impl<C, L: Listener> BatchRetry<C, L> {
    /// Calls `f` until every item has its final result in `results`.
    async fn attempts<In: Clone, F: BatchFunction<In>>(
        &self,
        f: &F,
        items: Vec<In>,
        results: &mut [Option<Result<F::Out, F::Err>>],
    ) where
        C: Classify<F::Err>,
    {
        let mut attempts = self.retry.begin(&self.rt);
        let mut pending: Vec<_> = items.into_iter().enumerate().collect();
        loop {
            let items = pending.iter().map(|(_, item)| item.clone()).collect();
            let returned = attempts.run(pin!(call_checked(f, items))).await;
            for ((index, _), result) in pending.iter().zip(returned) {
                results[*index] = Some(result);
            }

            pending.retain(|(index, _)| {
                matches!(&results[*index], Some(Err(error)) if attempts.should_retry(error))
            });
            let backoff = {
                let first = pending.first().and_then(|(index, _)| results[*index].as_ref());
                attempts.backoff(first.and_then(|result| result.as_ref().err()))
            };
            let Some(backoff) = backoff else { return };

            pending.iter().for_each(|(index, _)| results[*index] = None);
            backoff.await;
            attempts.begin_next();
        }
    }
}

/// Calls `f`, and panics unless it returns one result per item.
async fn call_checked<In, F: BatchFunction<In>>(
    f: &F,
    items: Vec<In>,
) -> Vec<Result<F::Out, F::Err>> {
    let count = items.len();
    let results = f.clone().process(items).await;
    let returned = results.len();
    assert!(returned == count, "it returned {returned} results for {count} items");
    results
}

fn copy_of<Err>(panic: &Panic) -> Fault<Err> {
    // A simulation should count the batch's panic once, not once for each item.
    PanicLog::skip_next();
    Fault::Panic(Panic::new(Box::new(panic.message().to_owned())))
}

debug_shows! { [C, L] BatchRetry[C, L] {} }
