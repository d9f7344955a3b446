//! A `PerKey`'s components as metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mtaio::keyed::PerKey;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::monitor::{Page, PolicyCounts, Registry};
use mtaio::policy::{Always, Attempt, CircuitBreaker, Policy, PolicySettings};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{eventually, in_virtual_time, ms};

use crate::parser::parse;

type Limiters = PerKey<String, ConcurrencyLimiter>;

fn limiters<R: Runtime>(rt: &R, max_keys: usize) -> Limiters {
    let limiters = PerKey::builder(rt).max_keys(max_keys).idle_after(ms(20));
    limiters.build(|rt, _key| ConcurrencyLimiter::new(rt, 5)).unwrap()
}

/// The permits in use for a key, or for the keys that share a component.
fn in_use(registry: &Registry, key: Option<&str>) -> Option<f64> {
    let mut labels = vec![("name", "clients")];
    labels.extend(key.map(|key| ("key", key)));
    let metrics = registry.gather();
    metrics.get("mtaio_concurrency_limit_in_use", &labels).map(|value| value.as_f64())
}

async fn the_metrics_of_each_key_come_and_go_with_its_component<R: Runtime>(rt: R) {
    const HOSTILE: &str = "a\"} 1\nevil_total{x=\"\\";
    let registry = Registry::new();
    let limiters = limiters(&rt, 2);
    registry.watch_per_key("clients", &limiters, ConcurrencyLimiter::stats).unwrap();
    assert_eq!(in_use(&registry, None), Some(0.0));

    let parts = [HOSTILE, "b", "c", "d"].map(|key| limiters.get(key).unwrap());
    let permits = parts.each_ref().map(|part| part.try_acquire().unwrap());
    assert_eq!(
        (in_use(&registry, Some(HOSTILE)), in_use(&registry, Some("b"))),
        (Some(1.0), Some(1.0))
    );
    assert_eq!((in_use(&registry, None), in_use(&registry, Some("c"))), (Some(2.0), None));
    let text = parse(&registry.render());
    let labels = text.iter().flat_map(|family| &family.lines).flat_map(|line| &line.labels);
    assert!(labels.filter(|(name, _)| name == "key").any(|(_, key)| key == HOSTILE));

    drop(permits);
    drop(parts);
    eventually(&rt, "idle keys leave", || {
        limiters.get("b").unwrap();
        in_use(&registry, Some(HOSTILE)).is_none()
    })
    .await;
    assert_eq!(in_use(&registry, Some("b")), Some(0.0));
    drop(limiters);
    assert_eq!(registry.render(), "", "the registry should keep no component alive");
}

in_virtual_time!(seeds = 10; the_metrics_of_each_key_come_and_go_with_its_component);

#[test]
fn a_flood_of_keys_displaces_no_metrics() {
    Sim::run(0, async |rt| {
        let registry = Registry::with_max_series(4).unwrap();
        let limiters = limiters(&rt, 1_000);
        registry.watch_per_key("clients", &limiters, ConcurrencyLimiter::stats).unwrap();
        let known = ["x", "y", "z"].map(|key| limiters.get(key).unwrap());
        rt.sleep(ms(1)).await;
        let flood: Vec<_> = (0..900).map(|key| limiters.get(&format!("a{key}")).unwrap()).collect();
        let is_shown = |key| in_use(&registry, Some(key)).is_some();
        assert!(["x", "y", "z"].into_iter().all(is_shown) && !is_shown("a0"));
        assert!(registry.stats().refused >= 900);

        let own = ConcurrencyLimiter::new(&rt, 1).unwrap();
        registry.watch("own", move || own.stats()).unwrap();
        let metrics = registry.gather();
        let family = metrics.family("mtaio_concurrency_limit_most").unwrap();
        assert_eq!(family.samples.len(), 5);

        let late = registry.watch_per_key("late", &limiters, ConcurrencyLimiter::stats);
        late.unwrap();
        let metrics = registry.gather();
        let labels = [("name", "late"), ("key", "x")];
        assert!(metrics.get("mtaio_concurrency_limit_most", &labels).is_some());
        drop((known, flood));
    });
}

#[test]
fn a_key_whose_breaker_opens_is_shown_though_there_is_no_room_for_all() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let breakers = PerKey::<u32, _>::builder(&rt).max_keys(100_000);
        let breakers =
            breakers.build(|rt, _| CircuitBreaker::builder(rt).open_for(ms(30_000)).build());
        let breakers = breakers.unwrap();
        registry.watch_per_key("customers", &breakers, CircuitBreaker::stats).unwrap();
        (0..50_000).for_each(|key| drop(breakers.get(&key).unwrap()));
        let page = Page::new(&rt, "shop", &registry);
        assert_eq!(page.problems().len(), 0);

        for key in [7, 49_999] {
            for _ in 0..30 {
                let _ = breakers.get(&key).unwrap().run(async { Err::<(), _>("503") }).await;
            }
        }
        let is_open = |key: &str| {
            let labels = [("name", "customers"), ("key", key), ("state", "open")];
            registry.gather().get("mtaio_breaker_state", &labels).map(|value| value.as_f64())
        };
        assert_eq!(
            (is_open("49999"), is_open("7"), is_open("49998")),
            (Some(1.0), Some(1.0), None)
        );
        let problems: Vec<_> = page.problems().iter().map(ToString::to_string).collect();
        let open = |key| format!("customers {key} is open and rejects calls");
        assert_eq!(problems, [open(49_999), open(7)]);
        breakers.get(&49_999).unwrap().reset();
        breakers.get(&7).unwrap().reset();
        assert_eq!(page.problems().len(), 0);
    });
}

/// A component's `stats()` is only called if it is shown.
#[test]
fn a_report_costs_time_proportional_to_its_size() {
    Sim::run(0, async |rt| {
        let registry = Registry::with_max_series(100).unwrap();
        let limiters = limiters(&rt, 100_000);
        let asked = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&asked);
        let stats = move |limiter: &ConcurrencyLimiter| {
            count.fetch_add(1, Ordering::Relaxed);
            limiter.stats()
        };
        registry.watch_per_key("clients", &limiters, stats).unwrap();
        let parts: Vec<_> =
            (0..20_000).map(|key| limiters.get(&key.to_string()).unwrap()).collect();
        asked.store(0, Ordering::Relaxed);
        let text = registry.render();
        assert!(text.contains("key=\"0\"") && !text.contains("key=\"19999\""));
        assert_eq!(
            asked.load(Ordering::Relaxed),
            101,
            "expected 100 keys and the shared component"
        );
        assert!(registry.stats().refused >= 19_900);
        drop(parts);
    });
}

#[test]
fn the_breaker_of_a_policy_from_settings_is_shown_as_one_that_was_made_by_hand() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let policies = PerKey::<String, _>::builder(&rt).build(|rt, _| {
            let (settings, counts) = (PolicySettings::default(), PolicyCounts::new());
            let policy =
                Policy::builder(rt).listener(counts.clone()).settings(&settings, Always)?;
            Ok((policy.build()?, counts))
        });
        let policies = policies.unwrap();
        let stats = |(policy, counts): &(Policy<String>, PolicyCounts)| {
            (policy.breaker_stats(), counts.clone())
        };
        registry.watch_per_key("customers", &policies, stats).unwrap();
        let acme = policies.get("acme").unwrap();
        for _ in 0..100 {
            let _ = acme.0.run(async |_: Attempt| Err::<(), _>("503".to_owned())).await;
        }
        let labels = [("name", "customers"), ("key", "acme"), ("state", "open")];
        let metrics = registry.gather();
        assert_eq!(metrics.get("mtaio_breaker_state", &labels).map(|it| it.as_f64()), Some(1.0));
        let page = Page::new(&rt, "shop", &registry);
        let problems: Vec<_> = page.problems().iter().map(ToString::to_string).collect();
        assert!(
            problems.contains(&"customers acme is open and rejects calls".into()),
            "{problems:?}"
        );
    });
}
