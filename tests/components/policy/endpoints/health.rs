//! Ejections, probes, and which attempts count against an endpoint.

use futures::future::join_all;
use mtaio::monitor::{Page, Registry};
use mtaio::policy::{Endpoints, Policy, Retry};
use mtaio::time::{Deadline, timeout};
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::{Calls, DOWN, Mode, Servers, UP, failures, retrying, throttles};

/// Makes one call per second until `end`, and returns the seconds at which the first server was asked.
async fn seconds_asked(servers: &Servers, endpoints: &Endpoints<usize>, end: u64) -> Vec<u128> {
    let (rt, policy) = (&servers.rt, retrying(&servers.rt));
    while rt.now() < Instant::ZERO + ms(end * 1_000) {
        servers.call(endpoints, &policy).await.unwrap();
        rt.sleep(ms(1_000)).await;
    }
    servers.log().iter().filter(|(server, _)| *server == 0).map(|(_, at)| at / 1_000).collect()
}

#[test]
fn ejections_grow_up_to_the_maximum_and_are_forgotten_after_a_healthy_period() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[DOWN, UP]);
        let endpoints = servers.builder().max_ejection(ms(30_000)).build(&rt).unwrap();
        let asked = async |end| seconds_asked(&servers, &endpoints, end).await;
        assert_eq!(asked(100).await, [0, 1, 2, 3, 4, 9, 19, 39, 69, 99]);

        // It recovers, but fails again so soon that the ejection is still long.
        servers.set(0, UP);
        assert_eq!(asked(131).await, [129, 130]);
        servers.set(0, DOWN);
        assert_eq!(asked(165).await, [131, 132, 133, 134, 164]);

        servers.set(0, UP);
        assert_eq!(asked(230).await, Vec::from_iter(194..230));
        servers.set(0, DOWN);
        assert_eq!(asked(250).await, [230, 231, 232, 233, 234, 239, 249]);
    });
}

async fn eject(servers: &Servers, endpoints: &Endpoints<usize>) {
    for _ in 0..5 {
        let _ = servers.call(endpoints, &retrying(&servers.rt)).await;
    }
    assert!(endpoints.stats().endpoints[0].is_ejected);
    servers.log();
}

#[test]
fn only_one_call_probes_and_a_cancelled_probe_frees_its_slot() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[DOWN, UP]);
        let (endpoints, policy) = (servers.endpoints(), retrying(&rt));
        eject(&servers, &endpoints).await;
        servers.set(0, Mode::Up(10));
        rt.sleep(ms(5_000)).await;
        timeout(&rt, ms(1), servers.call(&endpoints, &policy)).await.unwrap_err();
        for expected in [[Ok(0), Ok(1), Ok(1)], [Ok(0), Ok(0), Ok(0)]] {
            assert_eq!(join_all((0..3).map(|_| servers.call(&endpoints, &policy))).await, expected);
        }
    });
}

#[test]
fn if_all_are_ejected_one_is_tried_anyway_and_a_success_restores_it() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[DOWN, DOWN]);
        let (endpoints, policy) = (servers.endpoints(), retrying(&rt));
        eject(&servers, &endpoints).await;
        let ejected =
            || Vec::from_iter(endpoints.stats().endpoints.iter().map(|one| one.is_ejected));
        assert_eq!(ejected(), [true, true]);
        servers.set(1, UP);
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(1));
        assert_eq!(ejected(), [true, false]);

        // The ejected endpoint is also tried once the other one has failed the call.
        servers.set(0, UP);
        servers.set(1, DOWN);
        servers.log();
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(0));
        assert_eq!((servers.asked(), ejected()), (vec![1, 0], vec![false, false]));
    });
}

#[test]
fn a_call_without_retries_prefers_a_paused_endpoint_to_an_ejected_one() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[DOWN, UP]);
        let (endpoints, policy) = (servers.endpoints(), retrying(&rt));
        eject(&servers, &endpoints).await;
        servers.set(1, throttles(500));
        servers.call_once(&endpoints, &policy).await.unwrap_err();
        servers.set(1, UP);
        assert_eq!(servers.call_once(&endpoints, &policy).await, Ok(1));
        assert_eq!(servers.log(), [(1, 0), (1, 500)]);
    });
}

#[test]
fn the_policys_time_limits_count_against_an_endpoint_but_the_callers_do_not() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[Mode::Hangs, Mode::Hangs]);
        let retry = || Retry::builder().any_error().build().unwrap();
        let deadline = || Policy::builder(&rt).deadline(ms(1_500));
        let policies: [Calls; 3] = [
            Policy::builder(&rt).timeout(ms(1_000)).build().unwrap(),
            deadline().build().unwrap(),
            // The second endpoint gets only the remaining 500 ms.
            deadline().retry(retry()).timeout(ms(1_000)).build().unwrap(),
        ];
        for policy in &policies {
            for builder in [servers.builder(), servers.builder().timeout(ms(9_000))] {
                let endpoints = builder.build(&rt).unwrap();
                let call = || servers.call(&endpoints, policy);
                timeout(&rt, ms(900), call()).await.unwrap_err();
                let _ = Deadline::after(&rt, ms(900)).run(&rt, call()).await;
                assert_eq!(failures(&endpoints), [0, 0]);
                assert!(call().await.unwrap_err().elapsed().is_some());
                assert_eq!(failures(&endpoints), [1, 0]);
            }
        }
    });
}

#[test]
fn endpoints_are_in_the_metrics_and_on_the_live_page_without_their_values() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[DOWN, UP]);
        let named = servers.builder().configure(|server, new| Ok(new.name(["eu", "us"][*server])));
        let (endpoints, registry) = (named.build(&rt).unwrap(), Registry::new());
        let watched = endpoints.clone();
        registry.watch("llm", move || watched.stats()).unwrap();
        let page = Page::new(&rt, "shop", &registry);
        eject(&servers, &endpoints).await;
        servers.set(1, throttles(500));
        servers.call_once(&endpoints, &retrying(&rt)).await.unwrap_err();

        let text = registry.render();
        for (metric, endpoint, value) in [
            ("available", "eu", 0),
            ("in_flight", "eu", 0),
            ("attempts_total", "us", 6),
            ("failures_total", "eu", 5),
            ("throttled_total", "us", 1),
            ("ejections_total", "eu", 1),
        ] {
            let line = format!("_{metric}{{endpoint=\"{endpoint}\",name=\"llm\"}} {value}\n");
            assert!(text.contains(&line), "expected {line} in {text}");
        }
        let problems: Vec<_> = page.problems().iter().map(ToString::to_string).collect();
        let expected =
            ["llm has no available endpoint", "llm eu is ejected", "llm us throttles calls: 1"];
        assert_eq!(problems, expected);
        assert!(page.html().contains(r#""title":"Endpoints""#));

        let keys = Endpoints::in_order(["secret"]).build(&rt).unwrap();
        assert!(!format!("{keys:?}").contains("secret"));
    });
}
