use std::pin::Pin;
use std::task::{Context, Poll};

use pin_project_lite::pin_project;
use triomphe::Arc;

use super::error::{JoinError, contain, discard};
use super::shared::Shared;

pin_project! {
    /// The future that the runtime polls for a task: the user's future, and a reference to the state shared with the
    /// handle. It never panics. It reports the result exactly once, even when it is dropped.
    pub(super) struct TaskFuture<F: Future> {
        #[pin]
        future: Option<F>,
        // `None` once the result has been reported.
        shared: Option<Arc<Shared<F::Output>>>,
    }

    impl<F: Future> PinnedDrop for TaskFuture<F> {
        fn drop(this: Pin<&mut Self>) {
            this.cancel();
        }
    }
}

impl<F: Future> TaskFuture<F> {
    #[inline]
    pub(super) fn new(future: F, shared: Arc<Shared<F::Output>>) -> Self {
        Self { future: Some(future), shared: Some(shared) }
    }

    fn cancel(self: Pin<&mut Self>) {
        let mut this = self.project();
        if let Some(shared) = this.shared.take() {
            Shared::cancel(shared, || this.future.set(None));
        }
    }
}

impl<F: Future> Future for TaskFuture<F> {
    type Output = ();

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.as_mut().project();
        let Some(shared) = this.shared else { return Poll::Ready(()) };
        if !shared.is_aborted() {
            let polled = shared.inherited.enter_task(|| poll_to_result(this.future, cx));
            if let Some(result) = polled {
                // The user's future has been dropped by now, so code that observes the end of the task can rely on
                // everything it owned being gone.
                if let Some(shared) = this.shared.take() {
                    Shared::finish(shared, result);
                }
                return Poll::Ready(());
            }
            if shared.register_worker(cx.waker()) {
                return Poll::Pending;
            }
        }
        self.cancel();
        Poll::Ready(())
    }
}

/// Polls `future` and drops it when it has ended. Returns `None` while it is pending. Panics are
/// contained: the first one becomes the result, later ones are discarded.
#[inline]
fn poll_to_result<F: Future>(
    mut future: Pin<&mut Option<F>>,
    cx: &mut Context<'_>,
) -> Option<Result<F::Output, JoinError>> {
    // Stored outside the closure, so that the output isn't dropped by unwinding if the future's destructor panics.
    let mut output = None;
    let polled = contain(|| {
        if let Some(Poll::Ready(value)) = future.as_mut().as_pin_mut().map(|it| it.poll(cx)) {
            output = Some(value);
            future.set(None);
        }
    });
    match polled {
        Ok(()) => output.map(Ok),
        Err(panic) => {
            discard(output);
            discard(contain(|| future.set(None)));
            Some(Err(JoinError::Panicked(panic)))
        }
    }
}
