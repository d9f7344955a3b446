//! The client of `sql/routines/lease.sql`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use mtaio::cache::{NodeError, NodeFuture};
use mtaio::lease::{LeaseAction, LeaseReply, LeaseRequest, LeaseStore};

use super::{PostgresNode, bytes, int, micros};

impl LeaseStore for PostgresNode {
    fn hold<'a>(&'a self, request: LeaseRequest<'a>) -> NodeFuture<'a, LeaseReply> {
        Box::pin(async move {
            let (action, fence, ttl, queue_for) = match request.action {
                LeaseAction::Acquire { ttl, queue_for } => ("acquire", 0, ttl, queue_for),
                LeaseAction::Renew { fence, ttl } => ("renew", fence, ttl, Duration::ZERO),
                LeaseAction::Release { fence } => {
                    ("release", fence, Duration::ZERO, Duration::ZERO)
                }
                LeaseAction::Withdraw => ("withdraw", 0, Duration::ZERO, Duration::ZERO),
            };
            let arguments = [
                int(self.0.lease_calls.fetch_add(1, Ordering::Relaxed) + 1),
                bytes(action.as_bytes()),
                bytes(request.key.as_bytes()),
                bytes(request.holder.as_bytes()),
                int(fence as i64),
                int(micros(ttl)),
                int(micros(queue_for)),
                int(micros(request.retention)),
            ];
            let reply = self.call("lease_hold", &arguments).await?.unwrap_or_default();
            let reply = reply.try_into().map_err(|_| NodeError::protocol("expected 8 bytes"))?;
            Ok(match i64::from_be_bytes(reply) {
                fence @ 1.. => LeaseReply::Held(fence.unsigned_abs()),
                left => LeaseReply::Taken(Duration::from_micros(left.unsigned_abs())),
            })
        })
    }
}
