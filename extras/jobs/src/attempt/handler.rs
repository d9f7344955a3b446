//! Calls the handler for one attempt, catching its panics.

use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use mtaio::__private::Deferral;
use mtaio::callback::Callback;
use mtaio::{Retryable, with_causes};

use super::{Attempt, Conclusion, Handed, Outcome, Role, watch};
use crate::handler_result::{HandlerResult, Token};
use crate::queue::Shared;
use crate::store::Started;
use crate::sync::BoxFuture;
use crate::{GiveUp, Job, JobQueue, log};

/// A call to the user's handler, which is made on the first poll.
pub(crate) type Handler<'a> = BoxFuture<'a, Result<(), Box<dyn Error + Send + Sync>>>;

/// Decodes a job and binds it to its handler. No other part of an attempt is compiled per handler.
pub(crate) type Begin<'a> =
    Box<dyn FnOnce(&mut Attempt, Started) -> Result<Handler<'a>, Outcome> + Send + 'a>;

pub(crate) fn bind<'a, T, F>(queue: &JobQueue<T>, work: F) -> Begin<'a>
where
    T: Send + 'static,
    F: Callback<Job<T>, Output: HandlerResult> + Send + 'a,
    F::Future: Send + 'a,
{
    let typed = queue.clone();
    Box::new(move |attempt, started| match attempt.begin(&typed, started) {
        Ok(job) => match &typed.on_cancel {
            Some(undo) if attempt.running.role == Role::Undoing => Ok(undo.call(Box::new(job))),
            _ => Ok(Box::pin(async move { work.call(job).await.into_boxed(Token) })),
        },
        Err(outcome) => Err(outcome),
    })
}

/// Runs one attempt, from decoding the job to its outcome.
///
/// Even a non-generic `async fn` is compiled in the crate that polls it. The box keeps it in ours.
pub(crate) fn run_attempt<'a>(
    queue: &Arc<Shared>,
    job: Handed,
    begin: Begin<'a>,
) -> BoxFuture<'a, Outcome> {
    Box::pin(attempt(Arc::clone(queue), job, begin))
}

async fn attempt(queue: Arc<Shared>, job: Handed, begin: Begin<'_>) -> Outcome {
    let Handed { started, running } = job;
    let mut attempt = Attempt::new(&queue, &started, Arc::clone(&running));
    let number = attempt.number;
    let run = async move {
        // User code runs not only in the handler, but also in the decoder and in an error's `Display` and destructor.
        let calling = call_handler(&mut attempt, started, begin);
        let ended = AssertUnwindSafe(calling).catch_unwind().await;
        let outcome = ended.unwrap_or_else(|panic| attempt.panicked(panic));
        match attempt.conclude(outcome) {
            Conclusion::Ready(outcome) => outcome,
            Conclusion::Pending(outcome) => outcome.await,
        }
    };
    log::in_span(queue.info.name(), &running.start.id, number, run).await
}

async fn call_handler(attempt: &mut Attempt, started: Started, begin: Begin<'_>) -> Outcome {
    let handler = match begin(attempt, started) {
        Ok(handler) => handler,
        Err(outcome) => return outcome,
    };
    let error = match watch::supervise(&attempt.running, handler).await {
        Err(stop) => return attempt.stopped(stop),
        Ok(Ok(())) => return attempt.succeeded(),
        Ok(Err(error)) => error,
    };
    let (text, deferral) = (with_causes(&*error), Deferral::find(&*error));
    if GiveUp::is_in(&*error) {
        return attempt.gave_up(text, deferral);
    }
    attempt.returned_error(text, error.retry_after(), deferral)
}
