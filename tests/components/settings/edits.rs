//! A reload applies only the fields that an edit has changed.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use mtaio::cache::{DistributedCache, LayeredSettings, MemoryNode};
use mtaio::limit::{
    AdaptiveConcurrencySettings, AdaptiveRateLimiter, AdaptiveRateSettings, ConcurrencySettings,
    Rate, RateSettings, ResourceSettings,
};
use mtaio::policy::{Always, Policy, PolicySettings, RetrySettings, Verdict};
use mtaio::settings::{Reload, WindowSettings};
use mtaio::{Runtime, RuntimeExt, TtlCache};
use mtaio_test::{in_virtual_time, ms};
use serde_json::json;

use super::reload_every::Service;

in_virtual_time!(
    seeds = 2;
    a_cache_keeps_the_settings_that_code_gave,
    checks_that_start_after_an_edit_keep_them_too,
    a_check_undoes_an_edit_that_only_a_manual_reload_saw,
    a_policy_keeps_what_was_applied_to_it,
    an_edit_switches_the_adaptive_rate,
    a_conflict_with_code_rejects_the_edit_until_it_is_resolved,
    every_kind_of_component_keeps_its_other_fields,
);

const PERIOD: Duration = Duration::from_secs(5);

fn caches(capacity: u32, more: &str) -> String {
    let prices = format!(r#"{{ "capacity": {capacity}, "default_ttl": "1s" {more} }}"#);
    format!(r#"{{ "caches": {{ "prices": {prices} }} }}"#)
}

fn prices(rt: &impl Runtime, service: &Service) -> TtlCache<u32, u32> {
    service.file.cache("prices").unwrap().stale_on_error(100 * PERIOD).build(rt).unwrap()
}

async fn serves_stale(rt: &impl Runtime, prices: &TtlCache<u32, u32>) -> bool {
    prices.insert(1, 7);
    rt.sleep(PERIOD).await;
    prices.get_or_load(&1, async || Err::<u32, _>(io::Error::other("down"))).await.is_ok()
}

async fn a_cache_keeps_the_settings_that_code_gave<R: Runtime>(rt: R) {
    let service = Service::new(&caches(10, ""));
    let prices = prices(&rt, &service);
    let other_section = caches(10, "").replacen('{', r#"{ "policies": { "mails": {} },"#, 1);

    for (text, capacity, is_stale_served) in [
        (other_section, 10, true),
        (caches(20, ""), 20, true),
        (caches(20, r#", "stale_on_error": "1s""#), 20, false),
        (caches(20, r#", "stale_on_error": "1h""#), 20, true),
        (caches(20, ""), 20, false),
    ] {
        service.write(&text);
        assert!(service.file.reload(&[("prices", &prices)]).unwrap());
        assert_eq!(prices.capacity(), capacity, "{text}");
        assert_eq!(serves_stale(&rt, &prices).await, is_stale_served, "{text}");
    }
}

async fn checks_that_start_after_an_edit_keep_them_too<R: Runtime>(rt: R) {
    let service = Service::new(&caches(10, ""));
    let built_from_each_version = [20, 30, 10].map(|capacity| {
        let prices = prices(&rt, &service);
        service.write(&caches(capacity, ""));
        assert!(service.file.reload(&[]).unwrap());
        Arc::new(prices)
    });

    for prices in built_from_each_version {
        let _task = service.file.reload_every(&rt, PERIOD, &[("prices", prices.clone())], drop);
        rt.sleep(PERIOD + ms(100)).await;
        assert_eq!(prices.capacity(), 10);
        assert!(serves_stale(&rt, &prices).await);
    }
}

async fn a_check_undoes_an_edit_that_only_a_manual_reload_saw<R: Runtime>(rt: R) {
    let service = Service::new(&caches(10, ""));
    let prices = Arc::new(prices(&rt, &service));
    let _task = service.file.reload_every(&rt, PERIOD, &[("prices", prices.clone())], drop);

    service.write(&caches(20, ""));
    assert!(service.file.reload(&[("prices", &*prices)]).unwrap());
    service.write(&caches(10, r#", "time_to_idle": "1h""#));
    rt.sleep(PERIOD + ms(100)).await;
    assert_eq!(prices.capacity(), 10);
}

fn policies(mails: serde_json::Value) -> String {
    json!({ "policies": { "mails": mails } }).to_string()
}

fn mails(rt: &impl Runtime, settings: &PolicySettings) -> Policy<io::Error> {
    Policy::builder(rt).settings(settings, Always).unwrap().build().unwrap()
}

/// Returns the attempts and the whole seconds that a call takes if it hangs.
async fn hang(rt: &impl Runtime, policy: &Policy<io::Error>) -> (u32, u64) {
    let start = rt.now();
    let calls = crate::policy::Count::default();
    let call = |_| {
        calls.up();
        pending::<io::Result<()>>()
    };
    policy.run(call).await.unwrap_err();
    (calls.get(), (rt.now() - start).as_secs())
}

async fn a_policy_keeps_what_was_applied_to_it<R: Runtime>(rt: R) {
    let text = |attempts: u32| policies(json!({ "retry": { "max_attempts": attempts } }));
    let service = Service::new(&text(2));
    let policy = mails(&rt, service.file.current().policy("mails").unwrap());
    let once = RetrySettings { idempotent: false, ..RetrySettings::default() };

    for (retry, edit, attempts) in
        [(Some(once), 3, 1), (None, 5, 1), (Some(RetrySettings::default()), 2, 2)]
    {
        let timeout = Some(ms(1_000));
        policy.apply(&PolicySettings { retry, timeout, ..PolicySettings::default() }).unwrap();
        service.write(&text(edit));
        assert!(service.file.reload(&[("mails", &policy)]).unwrap());
        assert_eq!(hang(&rt, &policy).await, (attempts, attempts.into()));
    }
}

async fn an_edit_switches_the_adaptive_rate<R: Runtime>(rt: R) {
    let service = Service::new(&policies(json!({})));
    let policy = Policy::standard(&rt, |(): &()| Verdict::After(Duration::ZERO));

    for is_on in [true, false] {
        service.write(&policies(json!({ "adaptive_rate": is_on })));
        assert!(service.file.reload(&[("mails", &policy)]).unwrap());
        policy.run(async |_| Err::<(), _>(())).await.unwrap_err();
        assert_eq!(policy.adaptive_rate().is_some(), is_on);
    }
}

async fn a_conflict_with_code_rejects_the_edit_until_it_is_resolved<R: Runtime>(rt: R) {
    let service = Service::new(&policies(json!({})));
    let policy = mails(&rt, &PolicySettings { timeout: Some(ms(20_000)), ..Default::default() });
    let reload = |mails| {
        service.write(&policies(mails));
        service.file.reload(&[("mails", &policy)])
    };

    let error = reload(json!({ "retry": false, "deadline": "15s" })).unwrap_err().to_string();
    assert!(error.contains("20s, expected no more than the `deadline`"), "{error}");
    assert_eq!(hang(&rt, &policy).await, (2, 30));

    // The rejected edit of `retry` is applied now.
    assert!(reload(json!({ "retry": false, "deadline": "25s" })).unwrap());
    assert_eq!(hang(&rt, &policy).await, (1, 20));
}

async fn every_kind_of_component_keeps_its_other_fields<R: Runtime>(rt: R) {
    let text = |n: u32| {
        let rate = json!({ "rate": "1/s", "burst": n });
        let file = json!({
            "rate_limits": { "a": rate },
            "window_limits": { "a": { "limit": n, "window": "1s" } },
            "concurrency_limits": { "a": { "limit": n } },
            "resource_limits": { "a": { "concurrency": { "limit": n }, "rate": rate } },
            "adaptive_rate_limits": { "a": { "burst": n } },
            "adaptive_concurrency_limits": { "a": { "max": n } },
            "layered_caches": { "a": { "local_capacity": 1_000 * n } },
        });
        file.to_string()
    };
    let service = Service::new(&text(2));

    // In code, each component differs from the file in another field.
    let fast = Rate::per_second(50).unwrap();
    let rates = RateSettings { rate: fast, burst: 2 };
    let permits = ConcurrencySettings { limit: 2, max_waiting: Some(0), longest_wait: None };
    let rate = rates.build(&rt).unwrap();
    let keyed = rates.build_keyed::<u32, _>(&rt).unwrap();
    let window = WindowSettings { limit: 2, sliding: true, ..Default::default() };
    let window = window.build(&rt).unwrap();
    let concurrency = permits.build(&rt).unwrap();
    let resource = ResourceSettings { concurrency: permits, rate: rates }.build(&rt).unwrap();
    let adaptive_rate = AdaptiveRateSettings { initial: fast, ..Default::default() };
    let adaptive_rate: AdaptiveRateLimiter = adaptive_rate.build(&rt).unwrap();
    let adaptive = AdaptiveConcurrencySettings { min: 4, ..Default::default() }.build(&rt).unwrap();
    let node = MemoryNode::new(&rt, 1 << 20).unwrap();
    let remote = DistributedCache::<u32, u32>::builder().namespace("edits");
    let remote = remote.node("a", node.client()).build(&rt).unwrap();
    let layered = LayeredSettings { stale_on_error: Some(PERIOD), ..Default::default() };
    let layered = layered.builder(&remote).invalidations(node.invalidations(10).unwrap());
    let layered = layered.build().unwrap();

    service.write(&text(3));
    let error = service.file.reload(&[("a", &adaptive)]).unwrap_err().to_string();
    assert!(error.contains("`min`: 4, expected 1 to `max`"), "{error}");

    service.write(&text(5));
    let parts: [&dyn Reload; 8] =
        [&rate, &keyed, &window, &concurrency, &resource, &adaptive_rate, &adaptive, &layered];
    assert!(service.file.reload(&parts.map(|part| ("a", part))).unwrap());

    for limiter in [&rate, resource.rate(), &adaptive_rate.resource("db")] {
        assert_eq!((limiter.rate(), limiter.burst()), (fast, 5));
    }
    assert_eq!((keyed.rate(), keyed.burst()), (fast, 5));
    assert_eq!((window.stats().limit, adaptive.limit()), (5, 5));
    for limiter in [&concurrency, resource.concurrency()] {
        let _all = limiter.try_acquire_many(5).unwrap();
        assert!(limiter.acquire().await.is_err(), "no caller should wait");
    }
}
