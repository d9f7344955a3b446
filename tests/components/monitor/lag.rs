//! Runtime lag.

#![allow(clippy::disallowed_methods, reason = "these tests block the executor on purpose")]

use std::sync::Arc;

use futures::StreamExt;
use mtaio::monitor::{Monitor, Page, Registry, Rule, Signal};
use mtaio::queue::Overflow;
use mtaio::{Runtime, RuntimeExt};
use mtaio_smol::Smol;
use mtaio_test::{eventually, ms, on_every_runtime};
use mtaio_tokio::Tokio;

use crate::monitor::{SECOND, sim};

const MAX: &str = "mtaio_runtime_max_lag_seconds";
const PROBES: &str = "mtaio_runtime_lag_seconds";

fn value(registry: &Registry, metric: &str) -> f64 {
    registry.gather().get(metric, &[("name", "main")]).unwrap().as_f64()
}

async fn the_runtime_is_probed_until_it_is_unregistered<R: Runtime>(rt: R) {
    let registry = Registry::new();
    let id = registry.watch_runtime("main", &rt).unwrap();
    eventually(&rt, "it probes repeatedly", || value(&registry, PROBES) >= 2.0).await;
    registry.unregister(id);
    assert_eq!(registry.render(), "");
}

on_every_runtime!(seeds = 5; the_runtime_is_probed_until_it_is_unregistered);

async fn blocking_fires_the_guides_alert<R: Runtime>(rt: R) {
    let registry = Registry::new();
    registry.watch_runtime("main", &rt).unwrap();
    let rule = Rule::above("runtime_blocked", Signal::value(MAX), 0.25);
    let builder = Monitor::builder(&rt).registry(&registry).interval(ms(20));
    let monitor = builder.rule(rule).start().unwrap();
    let mut alerts = monitor.alerts(Overflow::DropOldest(1)).unwrap();
    rt.sleep(ms(10)).await;

    std::thread::sleep(ms(400));
    assert!(value(&registry, MAX) > 0.3, "a stall should be visible before it ends");
    assert_eq!(&*alerts.next().await.unwrap().name, "runtime_blocked");
    let problem = Page::new(&rt, "shop", &registry).problems()[0].to_string();
    assert!(problem.starts_with("main was blocked or overloaded: tasks ran "), "{problem}");
    monitor.shutdown().await;
}

#[tokio::test]
async fn blocking_tokio_fires_an_alert() {
    blocking_fires_the_guides_alert(Tokio::current().unwrap()).await;
}

#[test]
fn blocking_smol_fires_an_alert() {
    let executor = Arc::new(smol::Executor::new());
    smol::block_on(executor.run(blocking_fires_the_guides_alert(Smol::new(&executor))));
}

#[test]
fn a_simulation_has_no_lag() {
    sim(|rt| async move {
        let registry = Registry::new();
        registry.watch_runtime("main", &rt).unwrap();
        std::thread::sleep(ms(5));
        rt.advance(SECOND).await;
        assert_eq!((value(&registry, PROBES), value(&registry, MAX)), (21.0, 0.0));
    });
}

#[test]
fn a_runtime_that_is_gone_reports_no_lag() {
    let tokio = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let registry = Registry::new();
    tokio.block_on(async { registry.watch_runtime("main", &Tokio::current().unwrap()).unwrap() });
    drop(tokio);
    assert_eq!(registry.render(), "");
}
