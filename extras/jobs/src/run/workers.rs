//! Starts an attempt for each job that the keeper hands over, and reports the outcomes.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use mtaio::CancellationToken;
use mtaio_runtime::{Instant, Runtime};

use super::link::{Link, Message};
use crate::attempt::{Handed, Outcome};
use crate::queue::Shared;

/// The minimum time allowed for storing the last outcomes, even if the drain has timed out.
pub(super) const MIN_FLUSH_TIME: Duration = Duration::from_secs(1);

/// Runs jobs until the job queue is closed and all jobs have ended, or until the drain times out. Returns the drain's
/// deadline.
pub(super) async fn run_jobs<Fut>(
    queue: &Shared,
    link: &Link,
    stop: &CancellationToken,
    drain: Option<Duration>,
    run_job: impl Fn(Handed) -> Fut,
) -> Option<Instant>
where
    Fut: Future<Output = Outcome>,
{
    let rt = &queue.info.rt;
    let mut jobs = link.jobs.stream();
    let mut running = FuturesUnordered::new();
    let mut stopped = stop.cancelled().fuse();
    let mut drain_timer = None;
    let mut drain_deadline = None;
    poll_fn(move |cx| {
        if stopped.poll_unpin(cx).is_ready() {
            link.jobs.close();
            // Jobs that arrived in the meantime are not started.
            for job in link.jobs.try_get_batch(usize::MAX) {
                link.report(Outcome::released(job.started.fence));
            }
            drain_deadline = drain_end(rt.now(), drain, stop.deadline());
            drain_timer = drain_deadline.map(|at| rt.sleep_until(at));
        }
        let is_over = loop {
            match jobs.poll_next_unpin(cx) {
                Poll::Ready(Some(start)) => running.push(run_job(start)),
                Poll::Ready(None) => break true,
                Poll::Pending => break false,
            }
        };
        while let Poll::Ready(next) = running.poll_next_unpin(cx) {
            match next {
                Some(outcome) => {
                    link.report(outcome);
                    link.send(Message::Request(1));
                }
                None if is_over => return Poll::Ready(drain_deadline),
                None => break,
            }
        }
        let timer = drain_timer.as_mut().map_or(Poll::Pending, |timer| timer.poll_unpin(cx));
        timer.map(|()| drain_deadline)
    })
    .await
}

/// Returns when to drop the running jobs. That is early enough to release them by the token's
/// `deadline`, but leaves them at least half of the time.
fn drain_end(now: Instant, drain: Option<Duration>, deadline: Option<Instant>) -> Option<Instant> {
    let left = deadline.map(|deadline| deadline.saturating_duration_since(now));
    let allowed = left.map(|left| left - MIN_FLUSH_TIME.min(left / 2));
    drain.into_iter().chain(allowed).min().map(|time| now.saturating_add(time))
}
