//! Leader election under a supervisor.

use std::future::pending;

use mtaio::lease::Lease;
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, ResourceScope, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

use super::store::{Mode, Server, Store};
use super::{Resource, SECOND, TTL, is_free, take};

struct Instance {
    store: Store,
    lease: Lease,
    tasks: Supervisor,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AtShutdown {
    Returns,
    Hangs,
}

impl Instance {
    fn start(rt: &Sim, server: &Server, resource: &Resource, at_shutdown: AtShutdown) -> Self {
        let store = server.connect();
        store.set(Mode::SlowRequest(ms(10)));
        let lease = store.lease();
        let stop = CancellationToken::new();
        let tasks = Supervisor::new(rt, &stop);

        let resource = resource.clone();
        let token = stop.clone();
        let job = async move |fence: u64| {
            let _user = resource.enter(fence);
            token.cancelled().await;
            if at_shutdown == AtShutdown::Hangs { pending().await } else { Ok::<_, String>(()) }
        };
        // The supervisor doesn't restart this task, so every new term comes from `leading`.
        tasks.try_spawn_once("leader", lease.leading(&stop, job)());
        Self { store, lease, tasks }
    }

    fn leads(&self) -> bool {
        self.lease.stats().is_held
    }

    async fn stop(&self) {
        let report = self.tasks.shutdown(SECOND).report().await;
        assert!(report.failed.is_empty() && report.failed_during_shutdown.is_empty(), "{report:?}");
    }
}

#[test]
fn a_scope_releases_its_leases_before_it_ends() {
    Sim::explore(Explore::new().seeds(0..10), async |rt| {
        let server = Server::new(&rt);
        let store = server.connect();
        store.set(Mode::SlowRequest(ms(10)));
        let lease = store.lease();
        let other = server.connect().lease();

        let scope = ResourceScope::new(&rt);
        scope.add("lease", take(&lease).await);
        scope.close().await.unwrap();
        assert!(is_free(&other).await);

        let service = ResourceScope::new(&rt).run(async |scope| {
            scope.add_task("leader", |stop| {
                let tasks = Supervisor::new(&rt, &stop);
                let job = async |_: u64| pending::<Result<(), String>>().await;
                tasks.try_spawn("hung", lease.leading(&stop, job));
                tasks
            });
            scope.serve_until(rt.sleep(SECOND), 5 * SECOND).await;
        });
        let error = service.await.into_value().unwrap_err();
        assert!(error.to_string().contains("`hung`"), "{error}");
        assert!(is_free(&other).await);
    });
}

#[test]
fn a_leader_hands_over_at_shutdown_even_if_its_job_is_aborted() {
    for at_shutdown in [AtShutdown::Returns, AtShutdown::Hangs] {
        Sim::explore(Explore::new().seeds(0..10), async |rt| {
            let server = Server::new(&rt);
            let resource = Resource::default();
            let first = Instance::start(&rt, &server, &resource, at_shutdown);
            rt.sleep(SECOND).await;
            let second = Instance::start(&rt, &server, &resource, at_shutdown);
            rt.sleep(2 * TTL).await;
            assert!(first.leads() && !second.leads());

            first.stop().await;
            rt.sleep(SECOND + ms(10)).await;
            assert!(second.leads());
            assert_eq!(resource.uses(), 2);

            second.stop().await;
            assert!(is_free(&server.connect().lease()).await, "the shutdown should release it");
        });
    }
}

#[test]
fn a_lease_that_is_granted_during_the_shutdown_is_released_unused() {
    Sim::explore(Explore::new().seeds(0..10), async |rt| {
        let server = Server::new(&rt);
        let resource = Resource::default();
        let instance = Instance::start(&rt, &server, &resource, AtShutdown::Returns);
        rt.sleep(ms(5)).await;

        instance.stop().await;
        assert_eq!((instance.lease.stats().taken, resource.uses()), (1, 0));
        assert!(is_free(&server.connect().lease()).await);
    });
}

#[test]
fn leadership_fails_over_and_returns_after_each_outage() {
    Sim::explore(Explore::new().seeds(0..10), async |rt| {
        let server = Server::new(&rt);
        let resource = Resource::default();
        let first = Instance::start(&rt, &server, &resource, AtShutdown::Returns);
        rt.sleep(SECOND).await;
        let second = Instance::start(&rt, &server, &resource, AtShutdown::Returns);

        for mode in [Mode::Down, Mode::Hangs, Mode::Rejects] {
            first.store.set(mode);
            second.store.set(Mode::Up);
            rt.sleep(TTL + SECOND).await;
            assert!(!first.leads() && second.leads(), "{mode:?}");

            second.store.set(mode);
            rt.sleep(TTL).await;
            assert_eq!(resource.users.now(), 0, "{mode:?}");

            // A call in flight times out after a second, and the next one follows a second later.
            first.store.set(Mode::Up);
            rt.sleep(2 * SECOND + ms(1)).await;
            assert!(first.leads(), "{mode:?}");
        }

        assert_eq!(resource.uses(), 7);
        second.stop().await;
        first.stop().await;
    });
}

#[test]
fn a_failed_job_returns_its_error_and_releases_the_lease() {
    Sim::run(0, async |rt| {
        let store = Server::new(&rt).connect();
        let lease = store.lease();
        let mut task = lease.leading(&CancellationToken::new(), async |_: u64| Err("no invoices"));

        assert_eq!(task().await, Err("no invoices"));
        assert!(is_free(&lease).await);
    });
}

#[test]
fn a_stopped_task_cleans_up_before_it_returns_even_without_a_supervisor() {
    Sim::run(0, async |rt| {
        let server = Server::new(&rt);
        let store = server.connect();
        store.set(Mode::SlowReply(ms(10)));
        let stop = CancellationToken::new();
        let task = rt.spawn(store.lease().leading(&stop, async |_: u64| Err("should not run"))());
        rt.sleep(ms(5)).await;

        stop.cancel();
        assert_eq!(task.await.unwrap(), Ok(()));
        assert!(is_free(&server.connect().lease()).await);
    });
}
