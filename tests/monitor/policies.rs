//! `Registry::watch_policy`.

use std::future::pending;
use std::io;
use std::time::Duration;

use mtaio::monitor::{Page, PolicyCounts, Registry};
use mtaio::policy::{Policy, PolicySettings, UnlessPermanent};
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
    let erased: Policy<anyhow::Error> = earlier.clone();
    registry.watch_policy("supplier", &erased).unwrap();

    earlier.run(|_| async { anyhow::Ok(()) }).await.unwrap();
    erased.run(|_| async { anyhow::Ok(()) }).await.unwrap();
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

mtaio_test::on_every_runtime!(every_handle_counts, a_policy_without_a_retry_counts_its_calls);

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
        let first = Policy::standard(&rt, UnlessPermanent);
        let second = Policy::standard(&rt, UnlessPermanent);
        registry.watch_policy("supplier", &first).unwrap();
        registry.watch_policy("supplier", &second).unwrap_err();

        drop(first);
        rt.sleep(SECOND).await;
        assert_eq!(registry.render(), "");
        registry.watch_policy("supplier", &second).unwrap();
    });
}

#[test]
fn another_policy_gets_an_error_that_names_the_remedy() {
    Sim::run(0, async |rt| {
        let policy = Policy::builder(&rt).timeout(SECOND).build().unwrap();
        let error = Registry::new().watch_policy("supplier", &policy).unwrap_err().to_string();
        assert!(error.contains("`PolicyCounts` as its `listener`"), "{error}");
    });
}
