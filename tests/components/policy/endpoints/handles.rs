//! Ejections on request.

use futures::join;
use mtaio::RuntimeExt;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{EndpointHandle, Endpoints, Hedge, Policy};
use mtaio_sim::Sim;
use mtaio_test::callers::Callers;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::ms;

use super::{DOWN, Mode, Servers, UP, retrying, throttles};

#[test]
fn an_ejection_lasts_until_restore_and_is_counted_and_logged_once() {
    let log = Recorder::new(|event| event.target() == "mtaio::policy");
    let _guard = set_subscriber(log.clone());
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[Mode::Up(10), UP]);
        let endpoints = servers.endpoints();
        let policy = retrying(&rt);
        let first = &endpoints.handles()[0];

        let (in_flight, ()) = join!(servers.call(&endpoints, &policy), async { first.eject() });
        assert_eq!(in_flight, Ok(0));
        rt.sleep(ms(600_000)).await;
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(1));
        first.eject();
        assert_eq!((first.stats().is_ejected, first.stats().ejections), (true, 1));

        first.restore();
        first.restore();
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(0));
        assert_eq!(first.stats(), endpoints.stats().endpoints[0]);
    });
    assert_eq!(log.events().len(), 2);
}

#[test]
fn an_ejected_endpoint_is_the_last_resort_but_a_success_does_not_restore_it() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[UP, DOWN]);
        let endpoints = servers.endpoints();
        let policy = retrying(&rt);

        endpoints.handles()[0].eject();
        for _ in 0..2 {
            assert_eq!(servers.call(&endpoints, &policy).await, Ok(0));
            assert_eq!(servers.asked(), [1, 0]);
        }

        endpoints.handles()[1].eject();
        assert_eq!(servers.call_once(&endpoints, &policy).await, Ok(0));
        assert!(endpoints.stats().endpoints.iter().all(|endpoint| endpoint.is_ejected));
    });
}

#[test]
fn a_hedge_reaches_an_ejected_endpoint_but_not_a_removed_one() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[Mode::Up(500), UP]);
        let endpoints = servers.endpoints();
        let hedge = Hedge::after(ms(100)).unwrap();
        let policy = Policy::builder(&rt).hedge(hedge).build().unwrap();

        endpoints.handles()[1].eject();
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(1));
        assert_eq!(servers.log(), [(0, 0), (1, 100)]);

        endpoints.replace([0]).unwrap();
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(0));
        assert!(!servers.asked().contains(&1));
    });
}

#[test]
fn a_check_that_ejects_every_endpoint_does_not_change_where_calls_go() {
    let requests = |mode, is_balanced, ejects| {
        Sim::run(0, |rt| async move {
            let servers = Servers::new(&rt, &[mode, Mode::Up(210), Mode::Up(210)]);
            let builder = if is_balanced { Endpoints::least_busy(0..3) } else { servers.builder() };
            let endpoints = builder.max_silence(ms(2_000)).build(&rt).unwrap();
            let policy = retrying(&rt);
            if ejects {
                endpoints.handles().iter().for_each(EndpointHandle::eject);
            }

            let callers = Callers { every: ms(100), leave_after: ms(550), during: ms(20_000) };
            callers.run(&rt, async |_| servers.call(&endpoints, &policy).await).await;
            servers.log()
        })
    };

    for mode in [Mode::Up(210), DOWN, Mode::Hangs, throttles(3_000)] {
        for is_balanced in [false, true] {
            let expected = requests(mode, is_balanced, false);
            assert_eq!(requests(mode, is_balanced, true), expected, "{mode:?}");
        }
    }
}

#[test]
fn ejections_apply_again_once_an_endpoint_is_restored_or_added() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[UP, UP, UP]);
        let endpoints = Endpoints::in_order(0..2).build(&rt).unwrap();
        let policy = retrying(&rt);
        let handles = endpoints.handles();

        handles.iter().for_each(EndpointHandle::eject);
        handles[1].restore();
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(1));

        handles[1].eject();
        endpoints.replace(0..3).unwrap();
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(2));
    });
}

#[test]
fn a_flapping_check_erases_no_failure_ejection_or_pause() {
    for mode in [DOWN, Mode::Hangs, throttles(30_000)] {
        let requests = |flaps: bool| {
            Sim::run(0, |rt| async move {
                let servers = Servers::new(&rt, &[mode, UP]);
                let endpoints = servers.endpoints();
                let policy = retrying(&rt);
                for _ in 0..60 {
                    servers.call(&endpoints, &policy).await.unwrap();
                    if flaps {
                        endpoints.handles()[0].eject();
                        endpoints.handles()[0].restore();
                    }
                    rt.sleep(ms(1_000)).await;
                }
                servers.log()
            })
        };
        assert_eq!(requests(true), requests(false), "{mode:?}");
    }
}

#[test]
fn a_waiting_call_reacts_immediately_to_eject_and_restore() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[Mode::Up(500), UP]);
        let builder = servers.builder().configure(|_, endpoint| {
            let limiter = ConcurrencyLimiter::new(endpoint.runtime(), 1)?;
            Ok(endpoint.concurrency_limit(&limiter))
        });
        let endpoints = builder.build(&rt).unwrap();
        let policy = retrying(&rt);
        let handles = endpoints.handles();
        let two_calls_and = async |change: &dyn Fn()| {
            let call = || servers.call(&endpoints, &policy);
            let _ = join!(call(), call(), async {
                rt.sleep(ms(30)).await;
                change();
            });
            servers.log()
        };

        handles[1].eject();
        assert_eq!(two_calls_and(&|| handles[1].restore()).await, [(0, 0), (1, 30)]);
        assert_eq!(two_calls_and(&|| handles[0].eject()).await, [(0, 500), (1, 530)]);

        servers.set(1, Mode::Up(500));
        // This ejects the last endpoint, so both take calls again.
        assert_eq!(two_calls_and(&|| handles[1].eject()).await, [(1, 1_000), (0, 1_030)]);
    });
}

#[test]
fn a_handle_follows_its_endpoint_until_it_is_removed() {
    Sim::run(0, |rt| async move {
        let keys = Endpoints::least_busy(["secret", "other"]).build(&rt).unwrap();
        let ejected = || Vec::from_iter(keys.handles().iter().map(|key| key.stats().is_ejected));
        let handle = keys.handles()[0].clone();
        assert_eq!(*handle.value(), "secret");
        assert!(!format!("{handle:?}").contains("secret"));

        handle.eject();
        keys.replace(["other", "secret"]).unwrap();
        assert_eq!(ejected(), [false, true]);
        handle.restore();
        assert_eq!(ejected(), [false, false]);

        keys.replace(["other"]).unwrap();
        keys.replace(["other", "secret"]).unwrap();
        handle.eject();
        assert_eq!(ejected(), [false, false]);
    });
}
