//! `Registry::watch_policy`.

use std::future::pending;
use std::io;
use std::time::Duration;

use mtaio::monitor::{Page, PolicyCounts, Registry};
use mtaio::policy::{CircuitBreaker, Policy, PolicySettings, Retry, UnlessPermanent};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;

const SECOND: Duration = Duration::from_secs(1);

fn value(registry: &Registry, metric: &str) -> Option<f64> {
    let metrics = registry.gather();
    let samples = &metrics.family(&format!("mtaio_{metric}"))?.samples;
    Some(samples.iter().map(|sample| sample.value.as_f64()).sum())
}

async fn fail() -> anyhow::Result<()> {
    Err(io::Error::other("503").into())
}

#[test]
fn a_standard_policy_exports_its_calls_its_breaker_and_its_budget() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let supplier = Policy::standard(&rt, UnlessPermanent);
        supplier.run(|_| fail()).await.unwrap_err();

        registry.watch_policy("supplier", &supplier).unwrap();
        assert_eq!(value(&registry, "policy_attempts_total"), Some(0.0));
        assert!(page.problems().is_empty());

        supplier.run(|_| fail()).await.unwrap_err();
        assert_eq!(value(&registry, "policy_attempts_total"), Some(3.0));
        assert_eq!(value(&registry, "policy_gave_up_total"), Some(1.0));
        assert_eq!(value(&registry, "retry_budget_granted_total"), Some(4.0));

        for _ in 0..100 {
            supplier.run(|_| fail()).await.unwrap_err();
        }
        let problems = Vec::from_iter(page.problems().iter().map(ToString::to_string));
        assert!(problems.contains(&"supplier is open and rejects calls".into()), "{problems:?}");
        assert!(value(&registry, "policy_opened_total") >= Some(1.0));
        assert_eq!(
            value(&registry, "policy_opened_total"),
            value(&registry, "breaker_opened_total")
        );
    });
}

async fn every_handle_counts<R: Runtime>(rt: R) {
    let registry = Registry::new();
    let own = PolicyCounts::new();
    let builder = Policy::builder(&rt).listener(own.clone());
    let built = builder.settings(&PolicySettings::default(), UnlessPermanent).unwrap().build();
    let earlier = built.unwrap();
    let later = earlier.clone();
    registry.watch_policy("supplier", &later).unwrap();

    earlier.run(|_| async { anyhow::Ok(()) }).await.unwrap();
    later.run(|_| async { anyhow::Ok(()) }).await.unwrap();
    assert_eq!(value(&registry, "policy_attempts_total"), Some(2.0));

    let other = Registry::new();
    other.watch("own", move || own.clone()).unwrap();
    assert_eq!(value(&other, "policy_attempts_total"), Some(2.0), "the listener should stay");
}

async fn a_policy_without_a_retry_counts_its_calls<R: Runtime>(rt: R) {
    let registry = Registry::new();
    let own = PolicyCounts::new();
    let settings = PolicySettings { retry: None, ..Default::default() };
    let builder = Policy::builder(&rt).listener(own.clone());
    let supplier = builder.settings(&settings, UnlessPermanent).unwrap().build().unwrap();
    registry.watch_policy("supplier", &supplier).unwrap();
    registry.watch("own", move || own.clone()).unwrap();

    supplier.run(|_| async { anyhow::Ok(()) }).await.unwrap();
    supplier.run(|_| fail()).await.unwrap_err();
    let not_found = async |_| anyhow::Result::<()>::Err(mtaio::GiveUp::new("404").into());
    supplier.run(not_found).await.unwrap_err();

    let text = registry.render();
    for name in ["supplier", "own"] {
        for line in [
            format!("mtaio_policy_attempts_total{{name=\"{name}\"}} 3\n"),
            format!("mtaio_policy_gave_up_total{{name=\"{name}\",reason=\"attempts\"}} 1\n"),
            format!("mtaio_policy_gave_up_total{{name=\"{name}\",reason=\"stopped\"}} 1\n"),
        ] {
            assert!(text.contains(&line), "{line} should be in {text}");
        }
    }
}

async fn a_policy_from_the_builder_exports_an_outage<R: Runtime>(rt: R) {
    for has_retry in [false, true] {
        let breaker = CircuitBreaker::builder(&rt).window(4).min_calls(4).failure_rate(0.75);
        let breaker = breaker.open_for(600 * SECOND).build().unwrap();
        let mut builder = Policy::builder(&rt);
        if has_retry {
            let retry = Retry::constant(SECOND / 1_000).max_attempts(3).any_error();
            builder = builder.retry(retry.build().unwrap());
        }
        let supplier = builder.breaker(&breaker).timeout(60 * SECOND).build().unwrap();
        let registry = Registry::new();
        registry.watch_policy("supplier", &supplier).unwrap();
        let read = |metric| value(&registry, metric).unwrap();

        supplier.run(async |_| Ok(())).await.unwrap();
        assert_eq!(read("policy_attempts_total"), 1.0);
        assert_eq!(read("policy_gave_up_total"), 0.0);

        // Three failed attempts open the breaker.
        let failed_calls = if has_retry { 1 } else { 3 };
        for _ in 0..failed_calls {
            assert!(!supplier.run(|_| fail()).await.unwrap_err().is_refused());
        }
        assert_eq!(read("policy_attempts_total"), 4.0);
        assert_eq!(read("policy_gave_up_total"), f64::from(failed_calls));
        assert_eq!(read("breaker_opened_total"), 1.0);

        assert!(supplier.run(|_| fail()).await.unwrap_err().is_refused());
        assert_eq!(read("policy_attempts_total"), 5.0);
        assert_eq!(read("policy_gave_up_total"), f64::from(failed_calls + 1));
        assert_eq!(read("breaker_refused_total"), 1.0);
    }
}

mtaio_test::on_every_runtime!(
    every_handle_counts,
    a_policy_without_a_retry_counts_its_calls,
    a_policy_from_the_builder_exports_an_outage,
);

#[test]
fn the_metrics_follow_new_settings() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let supplier = Policy::standard(&rt, UnlessPermanent);
        registry.watch_policy("supplier", &supplier).unwrap();

        let timeout = Some(SECOND);
        let bare = PolicySettings { timeout, retry: None, breaker: None, ..Default::default() };
        supplier.apply(&bare).unwrap();
        supplier.run(|_| pending::<anyhow::Result<()>>()).await.unwrap_err();
        assert_eq!(value(&registry, "policy_timed_out_total"), Some(1.0));
        assert_eq!(value(&registry, "breaker_state"), None);

        supplier.apply(&PolicySettings::default()).unwrap();
        supplier.run(|_| fail()).await.unwrap_err();
        assert_eq!(value(&registry, "policy_attempts_total"), Some(1.0 + 3.0));
        assert_eq!(value(&registry, "policy_timed_out_total"), Some(1.0));
        assert_eq!(value(&registry, "breaker_state"), Some(1.0));
    });
}

#[test]
fn a_dropped_policy_frees_its_name() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let first = Policy::<anyhow::Error>::standard(&rt, UnlessPermanent);
        let second = Policy::<anyhow::Error>::standard(&rt, UnlessPermanent);
        registry.watch_policy("supplier", &first).unwrap();
        registry.watch_policy("supplier", &second).unwrap_err();

        drop(first);
        rt.sleep(SECOND).await;
        assert_eq!(registry.render(), "");
        registry.watch_policy("supplier", &second).unwrap();
    });
}
