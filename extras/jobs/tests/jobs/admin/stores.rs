//! Stores that fail or hang.

use std::future::{pending, ready};
use std::time::Duration;

use mtaio_jobs::store::{QueueInfo, StoreError, StoreFuture};
use mtaio_jobs::{JobQueue, MemoryStore};
use mtaio_runtime::Runtime;
use mtaio_sim::Sim;

use super::{admin_of, error, get, post, queue, try_get};
use crate::support::proxy::{Call, Hook, Proxy};

pub(super) enum Outage {
    Failing(fn() -> StoreError),
    Hanging,
    /// Only lists and lookups fail.
    Unreadable,
}

impl Outage {
    pub(super) fn queue(self, rt: &impl Runtime, name: &str) -> JobQueue<String> {
        JobQueue::builder(name).build(rt, Proxy::with_hook(MemoryStore::new(), self)).unwrap()
    }
}

impl Hook for Outage {
    fn around<'a, T: Send + 'a>(
        &'a self,
        call: Call,
        _: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        match self {
            Self::Failing(error) => Box::pin(ready(Err(error()))),
            Self::Hanging => Box::pin(pending()),
            Self::Unreadable if matches!(call, Call::List | Call::Find) => {
                Box::pin(ready(Err(StoreError::refused("permission denied"))))
            }
            Self::Unreadable => next,
        }
    }
}

pub(super) const UNREACHABLE: Outage =
    Outage::Failing(|| StoreError::unavailable("connection refused"));

#[test]
fn an_unreachable_queue_hides_no_other() {
    Sim::run(0, |rt| async move {
        let admin = admin_of(&Outage::Hanging.queue(&rt, "hanging"))
            .queue(&Outage::Hanging.queue(&rt, "also hanging"))
            .queue(&UNREACHABLE.queue(&rt, "down"))
            .queue(&queue(&rt, "fine"))
            .allow_actions()
            .build()
            .unwrap();
        let start = rt.now();
        let queues = get(&admin, "/queues").await;
        assert_eq!(rt.now() - start, Duration::from_secs(3));
        let refused = "job store unavailable: connection refused";
        assert_eq!(queues[0]["error"], "the job store did not respond within 3 s");
        assert!(queues[2]["error"] == refused && queues[2]["counts"].is_null(), "{queues}");
        assert!(queues[3]["error"].is_null() && queues[3]["counts"]["waiting"] == 0, "{queues}");

        let timed_out = error(504, "the job store did not respond within 10 s");
        for (name, expected) in [("hanging", timed_out), ("down", error(503, refused))] {
            assert_eq!(try_get(&admin, &format!("/queues/{name}/jobs")).await, expected);
            assert_eq!(post(&admin, &format!("/queues/{name}/jobs/1/retry")).await, expected);
        }
    });
}

#[test]
fn a_rejected_login_is_not_blamed_on_the_request() {
    Sim::run(0, |rt| async move {
        let locked = Outage::Failing(|| StoreError::refused("wrong password")).queue(&rt, "locked");
        let response =
            try_get(&admin_of(&locked).build().unwrap(), "/queues/locked/jobs?state=dead&after=1")
                .await;
        assert_eq!(response, error(503, "the job store rejected the call: wrong password"));
    });
}
