use std::assert_matches;
use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use mtaio::cache::NodeFuture;
use mtaio::lease::{Lease, LeaseAction, LeaseError, LeaseReply, LeaseRequest, LeaseStore, Once};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_threads::{Counter, MS, NEVER, Result, Rt, check, on_threads, race, switch};

/// A store for one lease that never expires, so a missing release blocks all other callers.
#[derive(Clone)]
struct Store {
    rt: Rt,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    holder: Option<String>,
    fence: u64,
}

impl Store {
    fn new(rt: &Rt) -> Self {
        Self { rt: rt.clone(), state: Arc::default() }
    }

    fn is_free(&self) -> bool {
        self.state.lock().unwrap().holder.is_none()
    }

    /// Grants the lease to another instance.
    fn take_over(&self) {
        let mut state = self.state.lock().unwrap();
        state.holder = Some("another instance".to_owned());
        state.fence += 1;
    }

    fn apply(&self, request: LeaseRequest<'_>) -> LeaseReply {
        let mut state = self.state.lock().unwrap();
        let is_holder = state.holder.as_deref() == Some(request.holder);
        match request.action {
            LeaseAction::Acquire { .. } if state.holder.is_none() => {
                state.holder = Some(request.holder.to_owned());
                state.fence += 1;
            }
            _ if !is_holder => return LeaseReply::Taken(NEVER),
            LeaseAction::Acquire { .. } | LeaseAction::Renew { .. } => {}
            LeaseAction::Release { .. } | LeaseAction::Withdraw => state.holder = None,
        }
        LeaseReply::Held(state.fence)
    }
}

impl LeaseStore for Store {
    fn hold<'a>(&'a self, request: LeaseRequest<'a>) -> NodeFuture<'a, LeaseReply> {
        Box::pin(async move {
            switch();
            let reply = self.apply(request);
            // The caller may be cancelled while the reply is on its way.
            self.rt.yield_now().await;
            Ok(reply)
        })
    }
}

fn lease(rt: &Rt, store: &Store, ttl: Duration) -> Result<Lease> {
    Ok(Lease::builder(store, "leader").ttl(ttl).timeout(NEVER).build(rt)?)
}

#[test]
fn holders_take_turns_with_increasing_fencing_tokens() {
    check(async |rt| {
        let store = Store::new(&rt);
        let lease = lease(&rt, &store, NEVER)?;
        let section = Counter::default();
        let holders = Counter::default();

        on_threads([(); 2], async |()| {
            let held = lease.acquire().await.unwrap();
            section.assert_exclusive();
            assert_eq!(held.fence(), u64::from(holders.increment()));
            held.release().await;
        });
        assert!(store.is_free());
        assert_eq!((lease.stats().taken, lease.stats().is_held), (2, false));
        Ok(())
    });
}

#[test]
fn a_cancelled_acquire_does_not_keep_the_lease() {
    check(async |rt| {
        let lease = lease(&rt, &Store::new(&rt), NEVER)?;

        race!(drop(lease.acquire().now_or_never()), drop(lease.acquire().await.unwrap()));
        Ok(())
    });
}

#[test]
fn losing_the_lease_cancels_the_work() {
    check(async |rt| {
        let store = Store::new(&rt);
        let lease = lease(&rt, &store, 1000 * MS)?;
        let held = lease.acquire().await?;
        store.take_over();

        let (result, ()) = race!(held.run(pending::<()>()).await, held.lost().cancelled().await);
        assert_matches!(result, Err(LeaseError::Lost));
        assert_eq!((lease.stats().lost, lease.stats().is_held), (1, false));
        Ok(())
    });
}

#[test]
fn a_leader_releases_the_lease_before_its_shutdown_ends() {
    check(async |rt| {
        let store = Store::new(&rt);
        let stop = CancellationToken::new();
        let supervisor = Supervisor::new(&rt, &stop);
        let stopped = stop.clone();
        let lead = async move |_fence: u64| {
            stopped.cancelled().await;
            Ok::<_, io::Error>(())
        };
        supervisor.try_spawn("leader", lease(&rt, &store, NEVER)?.leading(&stop, lead));

        supervisor.run_until(rt.sleep(MS), NEVER).await?;
        assert!(store.is_free());
        Ok(())
    });
}

#[test]
fn only_one_caller_gets_a_claim() {
    check(async |rt| {
        let once = Once::builder(&Store::new(&rt), "report").timeout(NEVER).build(&rt)?;

        let claims = on_threads([(); 3], async |()| once.claim("monday").await.unwrap());
        assert_eq!(claims.iter().flatten().count(), 1);
        Ok(())
    });
}
