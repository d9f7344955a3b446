//! Callers that don't wait for their result.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use futures::future::join_all;
use mtaio::time::{Deadline, timeout};

use crate::support::{MILLISECOND, SECOND, runtime, sleep};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller {
    /// Drops the call after 2 s, like a client that disconnects.
    Leaves,
    /// The same, but the call and its tasks inherit that deadline.
    HasDeadline,
    /// Drops the call once it has been pending this many times.
    LeavesAtAwait(usize),
}

impl Caller {
    pub(crate) const IMPATIENT: [Self; 2] = [Self::Leaves, Self::HasDeadline];

    /// Returns whether the call succeeded before the caller left.
    pub(crate) async fn is_served<T>(self, call: impl Future<Output = anyhow::Result<T>>) -> bool {
        let rt = runtime();
        let mut call = pin!(call);
        let result = match self {
            Self::Leaves => timeout(&rt, 2 * SECOND, call).await.ok(),
            Self::HasDeadline => Deadline::after(&rt, 2 * SECOND).run(&rt, call).await.ok(),
            Self::LeavesAtAwait(mut remaining) => {
                let limited = poll_fn(|cx| {
                    remaining -= 1;
                    match call.as_mut().poll(cx) {
                        Poll::Pending if remaining == 0 => Poll::Ready(None),
                        poll => poll.map(Some),
                    }
                });
                limited.await
            }
        };
        matches!(result, Some(Ok(_)))
    }

    /// Makes ten calls per second for 20 s, and calls `recover` after 10 s. Asserts that callers
    /// fail early in the incident, and are served from 3 s after its end.
    pub(crate) async fn assert_recovery<T>(
        self,
        call: impl AsyncFn() -> anyhow::Result<T>,
        recover: impl Fn(),
    ) {
        let visit = async |number: u32| {
            sleep(number * 100 * MILLISECOND).await;
            if number == 100 {
                recover();
            }
            self.is_served(call()).await
        };
        let served = join_all((0..200).map(visit)).await;

        assert_eq!(served[..70], [false; 70], "{self:?}");
        assert_eq!(served[130..], [true; 70], "{self:?}");
    }
}
