//! One caller's request for a lease, from its first attempt until it holds the lease or has left the queue.

use std::mem;
use std::time::Duration;

use mtaio_runtime::{Ambient, Runtime, TaskName};

use super::error::LeaseError;
use super::held::HeldLease;
use super::lease::Lease;
use super::store::LeaseReply;
use crate::cancellation::cleanup::delay_shutdown;
use crate::executor::CancellationToken;
use crate::sync::{RunToCompletion, lock};
use crate::time::until_deadline;

const TASK: TaskName = TaskName::new("mtaio lease waiter");
/// A waiter's poll interval is a quarter of the time it has waited so far, clamped to these bounds.
const MIN_POLL: Duration = Duration::from_millis(10);
pub(super) const MAX_POLL: Duration = Duration::from_secs(1);
/// How late a poll may be before the waiter loses its place. A crashed waiter delays the others by this much extra
/// time.
const POLL_SLACK: Duration = Duration::from_millis(500);

pub(super) struct Request {
    lease: Lease,
    holder: String,
    state: State,
    /// Cancelled once this request has nothing left on the server: no place in the queue, and no lease.
    pub(super) done: CancellationToken,
}

enum State {
    NotQueued,
    Queued,
    /// The lease was granted, so the [`HeldLease`] is responsible for cancelling `done`.
    Granted,
}

pub(super) enum Attempt {
    Granted(HeldLease),
    /// Someone else holds the lease for this much longer, or is next in the queue.
    Denied(Request, Duration),
}

impl Request {
    pub(super) fn new(lease: &Lease) -> Self {
        let holder = lock(&lease.counts.unconfirmed).pop();
        let holder = holder.unwrap_or_else(|| lease.client.new_holder());
        let done = CancellationToken::new();
        delay_shutdown(&done);
        Self { lease: lease.clone(), holder, state: State::NotQueued, done }
    }

    /// Queues up and polls until the lease is granted.
    pub(super) async fn wait(mut self) -> Result<HeldLease, LeaseError> {
        let rt = &self.lease.client.rt.clone();
        let began = rt.now();
        loop {
            let mut delay = ((rt.now() - began) / 4).clamp(MIN_POLL, MAX_POLL);
            let left;
            (self, left) = match self.attempt(delay + POLL_SLACK).await? {
                Attempt::Granted(held) => return Ok(held),
                Attempt::Denied(request, left) => (request, left),
            };
            if !left.is_zero() {
                delay = delay.min(left);
            }
            let jitter = 0.5 + rt.entropy() as f64 / u64::MAX as f64 / 2.0;
            until_deadline(rt, rt.sleep_until(rt.now().saturating_add(delay.mul_f64(jitter))))
                .await
                .map_err(|elapsed| LeaseError::Server(elapsed.into()))?;
        }
    }

    /// Sends one request to the server. If the future is dropped, a background task completes the call and then
    /// releases the lease or leaves the queue.
    pub(super) async fn attempt(self, queue_for: Duration) -> Result<Attempt, LeaseError> {
        let rt = &self.lease.client.rt.clone();
        let call = Ambient::current().without_deadline().attach(self.call(queue_for));
        let call = RunToCompletion::new(rt, "mtaio lease request", call);
        until_deadline(rt, call).await.map_err(|elapsed| LeaseError::Server(elapsed.into()))?
    }

    async fn call(mut self, queue_for: Duration) -> Result<Attempt, LeaseError> {
        let Lease { client, ttl, counts } = self.lease.clone();
        // After an error, the place in the queue expires by itself.
        self.state = State::NotQueued;
        let sent = client.rt.now();
        let reply = client.acquire(&self.holder, ttl, queue_for).await;
        counts.record(&client, &reply);
        match reply {
            Ok(LeaseReply::Held(fence)) => {
                self.state = State::Granted;
                let (holder, done) = (mem::take(&mut self.holder), self.done.clone());
                Ok(Attempt::Granted(HeldLease::new(
                    &client,
                    &counts,
                    (holder, fence),
                    ttl,
                    sent,
                    done,
                )))
            }
            Ok(LeaseReply::Taken(left)) => {
                if !queue_for.is_zero() {
                    self.state = State::Queued;
                }
                Ok(Attempt::Denied(self, left))
            }
            Err(error) => {
                lock(&counts.unconfirmed).push(mem::take(&mut self.holder));
                Err(LeaseError::Server(error))
            }
        }
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        match self.state {
            State::NotQueued => self.done.cancel(),
            State::Queued => {
                let Lease { client, counts, .. } = self.lease.clone();
                let (holder, done) = (mem::take(&mut self.holder), self.done.clone().drop_guard());
                self.lease.client.rt.spawn_detached(TASK, async move {
                    counts.record(&client, &client.leave_queue(&holder).await);
                    drop(done);
                });
            }
            State::Granted => {}
        }
    }
}
