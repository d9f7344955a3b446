//! Events say which policy, breaker, cache, debouncer or collector they are about.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join;
use mtaio::batch::Debouncer;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode, TtlCache};
use mtaio::keyed::PerKey;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::monitor::{Collection, Registry};
use mtaio::policy::{Always, CircuitBreaker, Endpoints, Hedge, Policy, PolicySettings, Retry};
use mtaio::time::timeout;
use mtaio::{GiveUp, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::ms;
use tracing::{Instrument, warn_span};

use super::{event_lines, logged, recorder};

const SECOND: Duration = Duration::from_secs(1);

/// Fails calls until a standard policy's breaker is open.
async fn fail(policy: &Policy<&'static str>) {
    for _ in 0..20 {
        policy.run(async |_| Err::<(), _>("down")).await.unwrap_err();
    }
}

/// Checks that there is a line with each of `messages`, and that all lines contain `field`.
#[track_caller]
fn assert_all_have(lines: &[String], field: &str, messages: &[&str]) {
    for message in messages {
        assert!(lines.iter().any(|line| line.contains(message)), "no {message:?} in {lines:#?}");
    }
    for line in lines {
        assert!(line.contains(field), "expected {field} in {line}");
    }
}

#[track_caller]
fn assert_outage_of(lines: &[String], name: Option<&str>) {
    let messages = ["will be retried", "will not be retried", "breaker opened", "rejected a call"];
    let field = name.map(|name| format!(" policy={name:?}")).unwrap_or_default();
    assert_all_have(lines, &field, &messages);
    assert!(name.is_some() || !lines.concat().contains("policy="), "{lines:#?}");
}

#[test]
fn a_name_survives_clones_type_erasure_and_hot_reload() {
    for reloads in [false, true] {
        let (lines, _) = logged(async |rt: Sim| {
            let earlier = Policy::standard(&rt, Always);
            let named = earlier.clone().named("stock").unwrap();
            if reloads {
                named
                    .apply(&PolicySettings { timeout: Some(SECOND), ..Default::default() })
                    .unwrap();
            }
            fail(&earlier).await;
        });
        assert_outage_of(&lines, Some("stock"));
    }
}

#[test]
fn a_policy_can_be_named_after_its_type_is_erased() {
    let (lines, _) = logged(async |rt: Sim| {
        let policy = Policy::standard(&rt, Always).named("stock").unwrap();
        fail(&policy).await;

        rt.sleep(60 * SECOND).await;
        for _ in 0..20 {
            policy.run(async |_| Ok(())).await.unwrap();
        }
    });
    assert_all_have(&lines, " policy=\"stock\"", &["opened", "is half-open", "breaker closed"]);
}

#[test]
fn a_second_name_is_rejected() {
    Sim::run(0, async |rt| {
        let stock = Policy::<()>::standard(&rt, Always).named("stock").unwrap();
        assert!(stock.clone().named("stock").is_ok());

        let error = stock.named("prices").unwrap_err();
        assert_eq!(error.field(), "name");
        let message = error.to_string();
        assert!(message.contains("\"prices\"") && message.contains("\"stock\""), "{message}");
    });
}

#[test]
fn a_watched_policy_logs_its_own_name_or_its_only_label() {
    let cases: [(&[&str], _, _); 6] = [
        (&[], None, None),
        (&["stock"], None, Some("stock")),
        (&["stock", "stock"], None, Some("stock")),
        (&["stock", "prices", "stock"], None, None),
        (&["stock"], Some("supplier"), Some("supplier")),
        (&["stock", "prices"], Some("supplier"), Some("supplier")),
    ];
    for (labels, name, expected) in cases {
        let (lines, _) = logged(async |rt: Sim| {
            let mut policy = Policy::standard(&rt, Always);
            for label in labels {
                Registry::new().watch_policy(label, &policy.clone()).unwrap();
            }
            if let Some(name) = name {
                policy = policy.named(name).unwrap();
            }
            fail(&policy).await;
        });
        assert_outage_of(&lines, expected);
    }
}

#[test]
fn a_label_that_the_registry_rejects_is_no_name() {
    let (lines, _) = logged(async |rt: Sim| {
        let registry = Registry::new();
        let stock = Policy::<&str>::standard(&rt, Always);
        let prices = Policy::<&str>::standard(&rt, Always);
        registry.watch_policy("stock", &stock).unwrap();
        registry.watch_policy("stock", &prices).unwrap_err();
        registry.watch_policy("prices", &prices).unwrap();
        fail(&prices).await;
    });
    assert_outage_of(&lines, Some("prices"));
}

#[test]
fn each_kind_of_stage_logs_the_name() {
    let (lines, _) = logged(async |rt: Sim| {
        let hang = async |_| pending::<Result<(), ()>>().await;
        let timed = Policy::builder(&rt).timeout(ms(10)).build().unwrap();
        timed.named("stock").unwrap().run(hang).await.unwrap_err();

        let hedged = Policy::builder(&rt).hedge(Hedge::after(ms(10)).unwrap()).build().unwrap();
        timeout(&rt, SECOND, hedged.named("stock").unwrap().run(hang)).await.unwrap_err();

        let full = ConcurrencyLimiter::new(&rt, 1).unwrap().max_waiting(0);
        let _permit = full.try_acquire().unwrap();
        let limited = Policy::builder(&rt).concurrency_limit(&full).build().unwrap();
        limited.named("stock").unwrap().run(hang).await.unwrap_err();
    });
    assert_all_have(&lines, " policy=\"stock\"", &["timed out", "a hedge", "rejected a call"]);
}

#[test]
fn a_call_that_moves_to_another_endpoint_logs_both_names() {
    let (mut lines, _) = logged(async |rt: Sim| {
        let endpoints = Endpoints::in_order([false, true]).build(&rt).unwrap();
        let policy = Policy::builder(&rt).timeout(SECOND).build().unwrap().named("stock").unwrap();
        let connect = async |is_up: Arc<bool>, _| is_up.then_some(()).ok_or("refused");
        endpoints.run_once_with(&policy, |_| true, connect).await.unwrap();
    });
    lines.retain(|line| line.contains("will be retried"));
    assert_all_have(&lines, " policy=\"stock\" endpoint=\"0\"", &["will be retried"]);
}

#[test]
fn a_shared_breaker_never_takes_the_name_of_a_policy() {
    for (name, field) in [(None, ""), (Some("supplier"), " breaker=\"supplier\"")] {
        let (lines, _) = logged(async |rt: Sim| {
            let mut breaker = CircuitBreaker::builder(&rt).window(1).open_for(SECOND);
            if let Some(name) = name {
                breaker = breaker.name(name);
            }
            let breaker = breaker.listener(()).build().unwrap();

            for name in ["stock", "prices"] {
                let policy = Policy::builder(&rt).breaker(&breaker).timeout(SECOND).build();
                let policy = policy.unwrap().named(name).unwrap();
                policy.run(async |_| Err::<(), _>("down")).await.unwrap_err();
            }
        });
        let expected = [
            format!("WARN [policy] a circuit breaker opened{field} open_for=1s"),
            format!("DEBUG [policy] a limiter or circuit breaker rejected a call{field}"),
        ];
        assert_eq!(lines, expected);
    }
}

#[test]
fn the_policies_of_a_watched_per_key_log_no_key() {
    let (lines, _) = logged(async |rt: Sim| {
        let policies = PerKey::builder(&rt)
            .build(|rt, _: Option<&String>| Ok(Policy::standard(rt, Always)))
            .unwrap();
        let registry = Registry::new();
        registry.watch_per_key("tenants", &policies, |policy| policy.breaker_stats()).unwrap();

        let policy = policies.get("secret").unwrap();
        assert!(registry.render().contains("secret"), "the key should be a label");
        fail(&policy).await;
    });
    assert_outage_of(&lines, None);
    assert!(!lines.concat().contains("secret"), "{lines:#?}");
}

#[test]
fn a_cache_logs_its_name_even_for_a_load_that_was_handed_over() {
    let (lines, _) = logged(async |rt: Sim| {
        let cache = Arc::new(TtlCache::<u32, u32>::builder(10).name("prices").build(&rt).unwrap());
        let clock = rt.clone();
        let load = async move || {
            clock.sleep(SECOND).await;
            Err("down")
        };

        let cancelled = timeout(&rt, ms(10), cache.get_or_refresh(&1, load.clone()));
        let (_, continued) = join(cancelled, cache.get_or_refresh(&1, load)).await;
        continued.unwrap_err();
    });
    assert_eq!(lines, ["DEBUG [] a load failed cache=\"prices\" error.type=\"&str\""]);
}

#[test]
fn a_layered_cache_logs_its_namespace() {
    let (lines, _) = logged(async |rt: Sim| {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let shared = DistributedCache::<u32, u32>::builder().namespace("users").node("a", node);
        let cache = LayeredCache::builder(&shared.build(&rt).unwrap())
            .local_ttl(Duration::from_mins(1))
            .build()
            .unwrap();
        let load = async || {
            rt.sleep(SECOND).await;
            Err("down")
        };

        let results = join(cache.get_or_load(&1, load), cache.get_or_load(&1, load)).await;
        assert!(results.0.is_err() && results.1.is_err());
    });
    assert_all_have(&lines, " namespace=\"users\"", &["a load failed", "shared the load"]);
}

#[test]
fn a_debouncer_logs_its_name() {
    let log = recorder();
    let _guard = set_subscriber(log.clone());
    let run = Explore::new().allow_leaks().run_seed(0, async |rt: Sim| {
        let save = async |(key, _): (&'static str, u32)| match key {
            "hung" => pending().await,
            "invalid" => anyhow::bail!(GiveUp::new("too long")),
            _ => Err::<(), _>(anyhow::anyhow!("the disk is full")),
        };
        let drafts = Debouncer::builder(&rt, SECOND, None).name("drafts").build(save).unwrap();
        for key in ["hung", "invalid", "failing"] {
            drafts.put(key, 0).unwrap();
        }

        rt.sleep(600 * SECOND).await;
        drafts.put("failing", 1).unwrap();
    });
    assert!(run.is_ok());

    let messages = ["call failed debouncer", "failed permanently", "may be hung", "unsaved values"];
    assert_all_have(&event_lines(&log), " debouncer=\"drafts\"", &messages);
}

#[test]
fn a_collector_that_panics_is_identified_by_its_name_or_a_metric() {
    let (lines, _) = logged(async |rt: Sim| {
        let registry = Registry::new();
        let is_broken = Arc::new(AtomicBool::new(false));
        let broken = Arc::clone(&is_broken);
        let check = move || assert!(!broken.load(Ordering::Relaxed), "on purpose");

        let limiter = RateLimiter::new(&rt, Rate::per_second(1).unwrap(), 1).unwrap();
        let check_stats = check.clone();
        let stats = move || {
            check_stats();
            limiter.stats()
        };
        registry.watch("quota", stats).unwrap();
        let collector = move |metrics: &mut Collection| {
            check();
            metrics.gauge("open_carts", "Carts that are open.", &[], 1.0);
        };
        registry.register(collector).unwrap();

        is_broken.store(true, Ordering::Relaxed);
        registry.gather();
    });
    let message = "ERROR [] a collector panicked, so its metrics are omitted";
    assert_eq!(lines.len(), 2, "{lines:#?}");
    assert!(lines[0].starts_with(&format!("{message} collector=\"quota\" metric=")), "{lines:#?}");
    assert_eq!(lines[1], format!("{message} metric=\"open_carts\""));
}

#[test]
fn an_enclosing_span_names_an_anonymous_event() {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let retry = Retry::constant(ms(10)).max_attempts(2).any_error().build().unwrap();
        let call = retry.run(&rt, async |_| Err::<(), _>("down"));
        call.instrument(warn_span!("stock")).await.unwrap_err();
    });

    let events = log.events();
    assert_eq!(events.len(), 1);
    assert_eq!(events[0].scope[0].name, "stock");
}
