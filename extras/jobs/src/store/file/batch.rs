//! Group commit: runs many calls in one transaction, so that they share its syncs.

use std::collections::VecDeque;

use futures_channel::oneshot;
use mtaio_runtime::Runtime;

use super::engine::{Engine, FileRows};
use super::space::{Space, WORKER_RESERVE};
use super::writer::Ticket;
use crate::store::by_ledger::CallKind;
use crate::store::ledger::{Conditions, Done, Ledger, transact};
use crate::store::{QueueInfo, StoreError};

/// A transaction stops accepting calls once it has written this much, so that it fits in the reserve.
const MAX_BYTES: u64 = 1024 * 1024;

pub(super) type Calls = VecDeque<Box<dyn Call>>;

/// A [`Request`] of any type.
pub(super) trait Call: Send {
    fn kind(&self) -> CallKind;

    /// Runs the call and saves its result. If `no_space` is set, a push is rejected with that reason.
    ///
    /// This runs again if the transaction is rolled back because of another call.
    fn run(
        &mut self,
        rows: &mut FileRows<'_>,
        session: u64,
        no_space: Option<&str>,
    ) -> Result<(), StoreError>;

    /// Sends the result once the transaction has ended.
    fn reply(self: Box<Self>, committed: Result<(), StoreError>);
}

pub(super) struct Committer {
    engine: Engine,
    space: Space,
}

impl Committer {
    pub(super) const fn new(engine: Engine) -> Self {
        Self { engine, space: Space::new() }
    }

    /// Commits calls from the front of `calls` and replies to them. Those that don't fit are left in `calls`.
    pub(super) fn commit(&mut self, calls: &mut Calls, rt: &impl Runtime) {
        self.space.prepare(&mut self.engine, rt, may_push(calls));
        let Err(error) = self.try_commit(calls) else { return };
        if !self.engine.ran_out_of_space() {
            return self.fail(calls, &error, rt);
        }
        // Nothing was committed. The reserve lasts longer if pushes are rejected and calls are committed one at a time.
        self.space.reject_pushes();
        while let Some(call) = calls.pop_front() {
            let mut single = Calls::from([call]);
            if let Err(error) = self.try_commit(&mut single) {
                single.append(calls);
                return self.fail(&mut single, &error, rt);
            }
        }
    }

    /// Runs calls in one transaction. A call that fails gets its error, and the others run again without it. If the
    /// commit itself fails, the calls stay in `calls`.
    fn try_commit(&mut self, calls: &mut Calls) -> Result<(), StoreError> {
        let Self { engine, space } = self;
        let session = engine.session();
        while !calls.is_empty() {
            let accepts_pushes = may_push(calls) && space.rejection(0).is_none();
            let reserve_floor = if accepts_pushes { WORKER_RESERVE } else { 0 };
            let (mut ran, mut failed) = (0, None);
            let committed = engine.transaction(reserve_floor, |rows| {
                while ran < calls.len() && rows.written < MAX_BYTES {
                    let no_space = space.rejection(rows.written);
                    calls[ran].run(rows, session, no_space).inspect_err(|_| failed = Some(ran))?;
                    ran += 1;
                }
                Ok((rows.written, rows.removed))
            });
            match committed {
                Ok((written, removed)) => {
                    space.record_commit(written, removed);
                    calls.drain(..ran).for_each(|call| call.reply(Ok(())));
                    break;
                }
                // redb writes pages early if its cache is full, so a call can run out of space too.
                Err(error) if engine.ran_out_of_space() => return Err(error),
                Err(error) => match failed.and_then(|index| calls.remove(index)) {
                    Some(call) => call.reply(Err(error)),
                    None => return Err(error),
                },
            }
        }
        Ok(())
    }

    fn fail(&mut self, calls: &mut Calls, error: &StoreError, rt: &impl Runtime) {
        self.space.record_failure(rt.now());
        let message = match error {
            StoreError::Unavailable { source } => source.to_string(),
            other => other.to_string(),
        };
        calls.drain(..).for_each(|call| call.reply(Err(StoreError::unavailable(&*message))));
    }
}

fn may_push(calls: &Calls) -> bool {
    calls.iter().any(|call| call.kind() == CallKind::Client)
}

/// Work on one queue's ledger, and the channel for its result.
pub(super) struct Request<T, F> {
    pub(super) info: QueueInfo,
    pub(super) kind: CallKind,
    pub(super) work: F,
    pub(super) done: Option<Done<T>>,
    pub(super) reply: oneshot::Sender<Result<Done<T>, StoreError>>,
    pub(super) ticket: Ticket,
}

impl<T, F> Call for Request<T, F>
where
    T: Send,
    F: Fn(&mut Ledger<'_, FileRows<'_>>) -> Result<T, StoreError> + Send,
{
    fn kind(&self) -> CallKind {
        self.kind
    }

    fn run(
        &mut self,
        rows: &mut FileRows<'_>,
        session: u64,
        no_space: Option<&str>,
    ) -> Result<(), StoreError> {
        let conditions = Conditions { session, no_space };
        self.done = Some(transact(rows, &self.info, conditions, &self.work)?);
        Ok(())
    }

    fn reply(self: Box<Self>, committed: Result<(), StoreError>) {
        let Self { done, reply, ticket, .. } = *self;
        drop(ticket);
        // The caller may have dropped its future.
        let _ = reply.send(committed.and_then(|()| done.ok_or(StoreError::RuntimeGone)));
    }
}
