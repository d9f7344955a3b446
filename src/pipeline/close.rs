//! Lets a scope close an open pipeline, and check the report of a run.

use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::{Either, select};
use mtaio_runtime::RuntimeExt;

use super::error::PipelineError;
use super::pipeline::Opened;
use super::reports::report::RunReport;
use super::serving::report::{ServeError, ServeReport};
use crate::scope::CloseFailure;
use crate::scope::async_close::sealed::Sealed;
use crate::scope::async_close::{AsyncClose, CloseOutput, DEFAULT_CLOSE_LIMIT, SharedClose};

type BoxError = Box<dyn Error + Send + Sync>;

/// Calls [`shutdown`](Opened::shutdown), and waits 30 s in a scope that has no time limit.
///
/// It fails if a stage fails to close, or if calls or stages are unfinished when the time is up. It
/// doesn't cancel those.
impl<In, Out, E, C, A> AsyncClose for Opened<In, Out, E, C, A>
where
    E: Into<BoxError> + Send + 'static,
    C: ?Sized,
{
    type Error = CloseFailure;

    fn close(self) -> impl Future<Output = Result<(), CloseFailure>> + Send {
        self.close_in(DEFAULT_CLOSE_LIMIT)
    }

    fn close_in(self, limit: Duration) -> impl Future<Output = Result<(), CloseFailure>> + Send {
        // The future leaves out the stages, so that it is `Send` whatever their type.
        let Self { rt, gate, .. } = self;
        async move {
            let time_up = pin!(rt.sleep(limit));
            if let Either::Left((result, _)) = select(pin!(gate.shutdown()), time_up).await {
                return result.map_err(failure);
            }

            let loss = match gate.calls_in_flight() {
                0 => format!("the stages did not close within {limit:?}"),
                calls => format!("not all calls ended: {calls} unfinished"),
            };
            Err(CloseFailure::Failed(loss.into()))
        }
    }

    fn __close_shared(this: &Self, limit: Duration) -> Option<SharedClose<'_>> {
        Some(Box::pin(this.clone().close_in(limit).err_into()))
    }
}

/// A scope reports the error of [`into_result`](RunReport::into_result), such as items that the
/// drain dropped.
impl<E: Into<BoxError> + 'static> CloseOutput for RunReport<E> {}

impl<E: Into<BoxError> + 'static> Sealed for RunReport<E> {
    fn into_closed(self) -> Result<(), CloseFailure> {
        self.into_result().map(drop).map_err(failure)
    }
}

/// A scope reports the error of [`into_result`](ServeReport::into_result). Items that go back to
/// the source are no error.
impl<E: Into<BoxError> + 'static> CloseOutput for ServeReport<E> {}

impl<E: Into<BoxError> + 'static> Sealed for ServeReport<E> {
    fn into_closed(self) -> Result<(), CloseFailure> {
        self.into_result().map(drop).map_err(|error| match error {
            ServeError::Stage(error) => failure(error),
            error => CloseFailure::Failed(error.into_std().into()),
        })
    }
}

fn failure<E: Into<BoxError> + 'static>(error: PipelineError<E>) -> CloseFailure {
    CloseFailure::Failed(match error {
        // `into_std` would leave the counts to a cause.
        PipelineError::Incomplete(why) => format!("the run is incomplete: {why}").into(),
        error => error.into_std().into(),
    })
}
