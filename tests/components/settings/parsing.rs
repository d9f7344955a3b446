//! Policies whose settings come from a file.

use std::assert_matches;
use std::future::pending;
use std::time::Duration;

use config::builder::{ConfigBuilder, DefaultState};
use config::{Config, Environment, File, FileFormat};
use mtaio::cache::DistributedSettings;
use mtaio::limit::{Rate, RateRule, RateSettings};
use mtaio::policy::{
    Always, Attempt, BreakerSettings, BreakerState, HedgeSettings, Policy, PolicyError,
    PolicySettings, Retry, Verdict,
};
use mtaio::settings::{ByteSize, HumanDuration, ServiceSettings, SettingsFile};
use mtaio::time::Jitter;
use mtaio::{Runtime, RuntimeExt, with_causes};
use mtaio_sim::Sim;
use mtaio_test::{ms, on_every_runtime};

use crate::policy::Count;

fn read(file: &str) -> Result<PolicySettings, String> {
    serde_json::from_str(file).map_err(|error| error.to_string())
}

async fn a_policy_has_the_stages_of_its_settings<R: Runtime>(rt: R) {
    let settings = r#"{
        "deadline": "30s",
        "retry": { "max_attempts": 4, "first_delay": "1ms", "jitter": "none" },
        "breaker": { "window": 4, "open_for": "1h" },
        "timeout": "3 ms"
    }"#;
    let classify = |status: &u16| if *status == 404 { Verdict::Stop } else { Verdict::Again };
    let policy = Policy::builder(&rt).settings(&read(settings).unwrap(), classify).unwrap();
    let policy: Policy<u16> = policy.build().unwrap();

    let failed = policy.run(async |_| Err::<(), _>(404)).await;
    assert_eq!(failed, Err(PolicyError::Failed(404)));
    let result = policy.run(async |attempt: Attempt| match attempt.number() {
        1 => Err(503),
        number => Ok(number),
    });
    assert_eq!(result.await, Ok(2));
    // The function does not classify timeouts, so this is no retry. It opens the breaker.
    let late = policy.run(async |_| pending::<Result<(), _>>().await).await;
    assert_matches!(late, Err(PolicyError::Elapsed(_)));
    assert_matches!(policy.run(async |_| Ok(1)).await, Err(PolicyError::Open(_)));
}

async fn a_stage_can_be_left_out<R: Runtime>(rt: R) {
    let settings = r#"{
        "deadline": false, "retry": false, "budget": false, "breaker": false, "timeout": false,
        "hedge": { "after": "2ms" }
    }"#;
    let policy = Policy::builder(&rt).settings(&read(settings).unwrap(), Always).unwrap();
    let policy = policy.build().unwrap();
    let (count, clock) = (Count::default(), rt.clone());
    let calls = count.clone();
    let result = policy.run(async move |_| {
        if calls.up() == 1 {
            clock.sleep(ms(60_000)).await;
        }
        Ok::<_, String>(())
    });
    assert_eq!((result.await, count.get()), (Ok(()), 2));
    let failed = policy.run(async |_| Err::<(), _>("down".to_owned())).await;
    assert_eq!(failed, Err(PolicyError::Failed("down".to_owned())));
}

async fn the_breaker_shows_its_state<R: Runtime>(rt: R) {
    let settings =
        read(r#"{ "breaker": { "window": 4, "open_for": "1h" }, "retry": false }"#).unwrap();
    let policy: Policy<u16> =
        Policy::builder(&rt).settings(&settings, Always).unwrap().build().unwrap();
    for _ in 0..5 {
        assert!(policy.run(async |_| Err::<(), _>(503)).await.is_err());
    }
    let stats = policy.breaker_stats().unwrap();
    assert_eq!((stats.state, stats.opened, stats.refused), (BreakerState::Open, 1, 1));

    policy.apply(&PolicySettings { breaker: None, ..settings }).unwrap();
    assert_eq!(policy.breaker_stats(), None);
    let retry = Retry::constant(ms(1)).any_error().build().unwrap();
    assert_eq!(Policy::<u16>::builder(&rt).retry(retry).build().unwrap().breaker_stats(), None);
}

on_every_runtime!(
    seeds = 10;
    a_policy_has_the_stages_of_its_settings,
    a_stage_can_be_left_out,
    the_breaker_shows_its_state,
);

#[test]
fn times_are_read_exactly() {
    let nanos = Duration::from_nanos;
    for (text, time) in [
        ("250ms", ms(250)),
        ("1m 30s", ms(90_000)),
        ("1h2min", ms(3_720_000)),
        ("2d", ms(172_800_000)),
        ("1.5s", ms(1_500)),
        ("1.500ms", nanos(1_500_000)),
        (".5s", ms(500)),
        ("2 minutes", ms(120_000)),
        ("30 sec", ms(30_000)),
        ("500MS", ms(500)),
        ("5M", ms(300_000)),
        ("1 Day 2 hours 1 second", ms(93_601_000)),
        (" 0.1 us ", nanos(100)),
        ("3153600000s", Duration::from_secs(3_153_600_000)),
        ("3153599999.999999999s", Duration::new(3_153_599_999, 999_999_999)),
    ] {
        let file = format!(r#"{{ "deadline": false, "timeout": "{text}" }}"#);
        assert_eq!(read(&file).unwrap().timeout, Some(time), "{text}");
    }
    let malformed = ["", " ", "5", "s", ".s", "5.s", "-1s", "1..5s", "1s 5", "1 30s", "1e3s"];
    let too_long = ["999999999999999d", "18446744073709551615s 1000ms"];
    for text in malformed.into_iter().chain(too_long).chain(["5 parsecs", "1 month"]) {
        let file = format!(r#"{{ "timeout": "{text}" }}"#);
        let refused = read(&file).unwrap_err();
        assert!(
            refused.starts_with(&format!("invalid `timeout`: \"{text}\", expected a time with"))
        );
    }
}

#[test]
fn rates_are_read_as_people_type_them() {
    for (text, count, period) in [
        ("100/.5s", 200, 1_000),
        ("100/sec", 100, 1_000),
        ("100 / Minute", 100, 60_000),
        ("3/2 hours", 3, 7_200_000),
        ("1.5/min", 3, 120_000),
        ("0.125/s", 1, 8_000),
        ("1000.000/s", 1_000, 1_000),
        // This is how a rate is written.
        ("3.125/s", 25, 8_000),
    ] {
        let rate = Rate::new(count, ms(period)).unwrap();
        assert_eq!(text.parse(), Ok(rate), "{text}");
        assert_eq!(rate.to_string().parse(), Ok(rate), "{rate}");
    }
}

#[test]
fn a_number_that_may_have_a_thousands_separator_is_rejected() {
    let rate = |text| format!(r#"{{ "rate_limits": {{ "a": {{ "rate": "{text}" }} }} }}"#);
    let capacity = |text| format!(r#"{{ "caches": {{ "a": {{ "capacity": {text} }} }} }}"#);
    let limit = |text| format!(r#"{{ "concurrency_limits": {{ "a": {{ "limit": {text} }} }} }}"#);
    let read = |file: &str| serde_json::from_str::<ServiceSettings>(file);

    let rates = ["1.000/min", "1.024/min", "2.500/s", "1,000/s"].map(rate);
    let capacities = [r#""10.000""#, "10.000", r#""10,000""#, r#""1.5""#, r#""2.048 B""#];
    let limits = ["1.000", r#""1.000""#].map(limit);
    for file in rates.into_iter().chain(capacities.map(capacity)).chain(limits) {
        let error = read(&file).expect_err(&file).to_string();
        assert!(error.contains("thousands separator"), "{file}: {error}");
    }
    let error = "1.5".parse::<ByteSize>().unwrap_err().to_string();
    assert!(error.contains("thousands separator") && error.contains("1.5 MiB"), "{error}");

    for (text, entries) in [("1e4", 10_000), ("10000.0", 10_000), (r#""1.5 kB""#, 1_500)] {
        assert_eq!(read(&capacity(text)).unwrap().cache("a").unwrap().capacity, entries);
    }
}

#[test]
fn a_refusal_names_the_path_the_value_and_the_valid_ones() {
    for (file, message) in [
        (r#"{ "retries": 3 }"#, "unknown `retries`: 3, expected one of deadline, retry, budget,"),
        (r#"{ "retry": { "max": 3 } }"#, "unknown `retry.max`: 3, expected one of max_attempts,"),
        (r#"{ "retry": 3 }"#, "invalid `retry`: 3, expected a table of settings, or false"),
        (r#"{ "timeout": 5 }"#, "invalid `timeout`: 5, expected a time with its unit"),
        (r#"{ "timeout": ["1s"] }"#, "invalid `timeout`: a list, expected a time with its unit"),
        (r#"{ "hedge": null }"#, "invalid `hedge`: null, expected a table of settings, or false"),
        (r#"{ "retry": { "factor": 0 } }"#, "invalid `retry.factor`: 0, expected 1 or more"),
        (
            r#"{ "retry": { "max_attempts": 2.5 } }"#,
            "invalid `retry.max_attempts`: 2.5, expected a whole number",
        ),
        (
            r#"{ "retry": { "jitter": "some" } }"#,
            "invalid `retry.jitter`: \"some\", expected none, full, equal or decorrelated",
        ),
        (
            r#"{ "retry": { "max_attempts": 0 } }"#,
            "invalid `retry.max_attempts`: 0, expected 1 or more",
        ),
        (
            r#"{ "retry": { "first_delay": "0s" } }"#,
            "invalid `retry.first_delay`: 0ns, expected more than zero",
        ),
        (r#"{ "budget": { "ratio": 11 } }"#, "invalid `budget.ratio`: 11, expected 0.001 to 10"),
        (r#"{ "hedge": { "at_most": 1 } }"#, "invalid `hedge.at_most`: 1, expected 2 to 100"),
        (
            r#"{ "breaker": { "slow_after": "1s", "slow_rate": 1.5 } }"#,
            "invalid `breaker.slow_rate`: 1.5, expected more than 0 and at most 1",
        ),
        (
            r#"{ "breaker": { "slow_after": "0s" } }"#,
            "invalid `breaker.slow_after`: 0ns, expected more than zero",
        ),
        (
            r#"{ "deadline": "1s", "timeout": "2s" }"#,
            "invalid `timeout`: 2s, expected no more than the `deadline`",
        ),
        (
            r#"{ "timeout": "1s", "hedge": { "after": "1s" } }"#,
            "invalid `hedge`: 1s, expected less than the `timeout` inside it",
        ),
    ] {
        let refused = read(file).unwrap_err();
        assert!(refused.starts_with(message), "{file}: {refused}");
    }
}

#[test]
fn written_settings_are_read_back() {
    let settings = [
        PolicySettings::default(),
        PolicySettings {
            deadline: None,
            retry: None,
            hedge: Some(HedgeSettings { after: Duration::new(1, 1), at_most: 3 }),
            breaker: Some(BreakerSettings {
                time_window: Some(ms(1_500)),
                slow_after: Some(Duration::from_nanos(1_001)),
                failure_rate: 0.1,
                min_calls: Some(7),
                ..BreakerSettings::default()
            }),
            ..PolicySettings::default()
        },
    ];
    for settings in settings {
        let file = serde_json::to_string(&settings).unwrap();
        assert_eq!(read(&file).as_ref(), Ok(&settings), "{file}");
    }
}

#[test]
fn one_file_describes_the_parts_of_a_service() {
    let file = r#"{
        "policies": { "payments": { "timeout": "800ms", "retry": { "max_attempts": 4 } }, "prices": {} },
        "rate_limits": { "clients": { "rate": "5/min", "burst": 3 } },
        "window_limits": { "mails": { "limit": 9, "window": "1h", "offset": "5h" } },
        "concurrency_limits": { "orders": { "limit": 8, "longest_wait": "1s" } },
        "resource_limits": { "api": { "concurrency": { "limit": 4 }, "rate": { "rate": "9/s" } } },
        "adaptive_rate_limits": { "a": { "rule": "steps" }, "b": { "rule": { "increase": "5/s" } } },
        "adaptive_concurrency_limits": { "search": { "max": 50, "tolerance": 1.5 } },
        "caches": { "prices": { "capacity": "64 KiB", "default_ttl": false } },
        "layered_caches": { "users": { "local_capacity": 500, "absent_ttl": false } },
        "distributed_caches": { "users": { "replication": 3, "namespace": "shop", "node_breaker": { "probes": 2 } } }
    }"#;
    let settings: ServiceSettings = serde_json::from_str(file).unwrap();
    assert_eq!(settings.policy("payments").unwrap().timeout, Some(ms(800)));
    assert_eq!(settings.policy("prices"), Ok(&PolicySettings::default()));
    let rate = Rate::per_minute(5).unwrap();
    assert_eq!(settings.rate_limit("clients"), Ok(&RateSettings { rate, burst: 3 }));
    let mails = settings.window_limit("mails").unwrap();
    let windows = (mails.limit, mails.window, mails.sliding, mails.offset);
    assert_eq!(windows, (9, ms(3_600_000), false, Some(ms(18_000_000))));
    assert_eq!(settings.concurrency_limit("orders").unwrap().longest_wait, Some(ms(1_000)));
    assert_eq!(settings.resource_limit("api").unwrap().rate.rate, Rate::per_second(9).unwrap());
    let rule = |name| settings.adaptive_rate_limit(name).unwrap().rule;
    let increase = Rate::per_second(5).unwrap();
    assert_eq!([rule("a"), rule("b")], [RateRule::Steps, RateRule::aimd(increase)]);
    let search = settings.adaptive_concurrency_limit("search").unwrap();
    assert_eq!((search.min, search.max, search.tolerance), (1, 50, 1.5));
    let cache = settings.cache("prices").unwrap();
    assert_eq!((cache.capacity, cache.default_ttl), (65_536, None));
    let layered = settings.layered_cache("users").unwrap();
    assert_eq!((layered.local_capacity, layered.absent_ttl), (500, None));
    let distributed = settings.distributed_cache("users").unwrap();
    let breaker = BreakerSettings { probes: 2, ..DistributedSettings::default().node_breaker };
    assert_eq!((distributed.replication, distributed.node_breaker), (3, breaker));
    assert_eq!((distributed.namespace.as_str(), distributed.node_timeout), ("shop", ms(1_000)));
    let written = serde_json::to_string(&settings).unwrap();
    assert_eq!(serde_json::from_str::<ServiceSettings>(&written).unwrap(), settings, "{written}");

    for (file, message) in [
        (
            r#"{ "policies": { "payments": { "retry": { "max_attempts": 0 } } } }"#,
            "invalid `policies.payments.retry.max_attempts`: 0, expected 1 or more",
        ),
        (
            r#"{ "rate_limits": { "clients": { "rate": "100" } } }"#,
            "invalid `rate_limits.clients.rate`: \"100\", expected a number per time, such as",
        ),
        (
            r#"{ "rate_limits": { "clients": { "burst": 1 } } }"#,
            "missing `rate_limits.clients.rate`, which has no default",
        ),
        (
            r#"{ "rate_limits": { "clients": { "rate": "1/s", "burst": 0 } } }"#,
            "invalid `rate_limits.clients.burst`: 0, expected 1 or more",
        ),
        (
            r#"{ "window_limits": { "mails": { "limit": 9, "window": "0s" } } }"#,
            "invalid `window_limits.mails.window`: 0ns, expected more than zero and at most 100 years",
        ),
        (
            r#"{ "resource_limits": { "api": { "rate": { "rate": "9/s" } } } }"#,
            "missing `resource_limits.api.concurrency`, which has no default",
        ),
        (
            r#"{ "adaptive_rate_limits": { "a": { "rule": "other" } } }"#,
            "invalid `adaptive_rate_limits.a.rule`: \"other\", expected \"recovering\", \"steps\", or a table",
        ),
        (
            r#"{ "adaptive_rate_limits": { "a": { "rule": { "increase": "5/s", "factor": 2 } } } }"#,
            "invalid `adaptive_rate_limits.a.rule.factor`: 2, expected more than 0 and less than 1",
        ),
        (
            r#"{ "adaptive_concurrency_limits": { "search": { "min": 9, "max": 8 } } }"#,
            "invalid `adaptive_concurrency_limits.search.min`: 9, expected 1 to `max`",
        ),
        (
            r#"{ "distributed_caches": { "users": { "namespace": "my shop" } } }"#,
            "invalid `distributed_caches.users.namespace`: \"my shop\", expected 1 to 64 of ASCII",
        ),
        (
            r#"{ "distributed_caches": { "users": { "replication": 9 } } }"#,
            "invalid `distributed_caches.users.replication`: 9, expected 1 to 8",
        ),
        (
            r#"{ "distributed_caches": { "users": { "node_breaker": { "probes": 0 } } } }"#,
            "invalid `distributed_caches.users.node_breaker.probes`: 0, expected 1 to 1000000",
        ),
        (r#"{ "policies": 3 }"#, "invalid `policies`: 3, expected a table of settings by name"),
        (
            r#"{ "policy": {} }"#,
            "unknown `policy`: a table, expected one of policies, rate_limits,",
        ),
    ] {
        let refused = serde_json::from_str::<ServiceSettings>(file).unwrap_err().to_string();
        assert!(refused.starts_with(message), "{file}: {refused}");
    }
}

/// The `config` crate reads TOML, YAML and environment variables, and passes them on through serde.
fn read_layers(
    layers: ConfigBuilder<DefaultState>,
) -> Result<ServiceSettings, config::ConfigError> {
    layers.build()?.try_deserialize()
}

fn variables(variables: &[(&str, &str)]) -> Environment {
    let name = |name: &str| format!("SHOP__{}", name.replace('.', "__").to_uppercase());
    let variables = variables.iter().map(|(key, value)| (name(key), (*value).to_owned()));
    Environment::with_prefix("SHOP").separator("__").source(Some(variables.collect()))
}

#[test]
fn toml_yaml_and_environment_variables_are_read_alike() {
    let toml = r#"
        [policies.payments]
        timeout = "800ms"
        hedge = false
        retry = { max_attempts = 4, jitter = "none", spread_retry_after = false }
        [caches.prices]
        capacity = "64 KiB"
    "#;
    let yaml = "
        policies:
          payments:
            timeout: 800ms
            hedge: false
            retry: { max_attempts: 4, jitter: none, spread_retry_after: false }
        caches:
          prices: { capacity: 64 KiB }
    ";
    let text = variables(&[
        ("policies.payments.timeout", "800ms"),
        ("policies.payments.hedge", "false"),
        ("policies.payments.retry.max_attempts", "4"),
        ("policies.payments.retry.jitter", "none"),
        ("policies.payments.retry.spread_retry_after", "false"),
        ("caches.prices.capacity", "64 KiB"),
    ]);
    let toml = Config::builder().add_source(File::from_str(toml, FileFormat::Toml));
    let yaml = Config::builder().add_source(File::from_str(yaml, FileFormat::Yaml));
    let expected = read_layers(toml.clone()).unwrap();
    let payments = expected.policy("payments").unwrap();
    let retry = payments.retry.unwrap();
    assert_eq!((payments.timeout, payments.hedge), (Some(ms(800)), None));
    assert_eq!((retry.max_attempts, retry.spread_retry_after), (4, false));
    assert_eq!(read_layers(yaml).unwrap(), expected);
    assert_eq!(read_layers(Config::builder().add_source(text)).unwrap(), expected);

    // An environment variable overrides the file, and can disable a stage.
    let changes = variables(&[
        ("policies.payments.breaker", "false"),
        ("policies.payments.retry.max_attempts", "2"),
    ]);
    let changed = read_layers(toml.clone().add_source(changes)).unwrap();
    let payments = changed.policy("payments").unwrap();
    assert_eq!((payments.breaker, payments.retry.unwrap().max_attempts), (None, 2));
    let wrong = variables(&[("policies.payments.timeout", "soon")]);
    let refused = read_layers(toml.add_source(wrong)).unwrap_err().to_string();
    let expected = "invalid `policies.payments.timeout`: \"soon\", expected a time with its unit";
    assert!(refused.starts_with(expected), "{refused}");
}

#[test]
fn delays_grow_by_the_factor() {
    Sim::run(0, |rt| async move {
        for (factor, all) in [(1, 15), (2, 35), (3, 65)] {
            let retry =
                format!(r#"{{ "max_attempts": 4, "first_delay": "5ms", "factor": {factor} }}"#);
            let mut settings =
                read(&format!(r#"{{ "budget": false, "retry": {retry} }}"#)).unwrap();
            settings.retry.as_mut().unwrap().jitter = Jitter::None;
            let policy = Policy::builder(&rt).settings(&settings, Always).unwrap().build().unwrap();
            let start = rt.now();
            assert!(policy.run(async |_| Err::<(), _>(())).await.is_err());
            assert_eq!(rt.now() - start, ms(all));
        }
    });
}

#[test]
fn values_with_units_fit_into_settings_of_the_user() {
    #[derive(Debug, PartialEq, serde::Deserialize, serde::Serialize)]
    struct Own {
        pause: HumanDuration,
        largest: ByteSize,
        rate: Rate,
    }

    let rate = Rate::per_second(7).unwrap();
    let own = Own { pause: HumanDuration(ms(1_500)), largest: ByteSize(3 << 29), rate };
    let file = r#"{"pause":"1.5s","largest":"1536 MiB","rate":"7/s"}"#;
    assert_eq!(serde_json::to_string(&own).unwrap(), file);
    assert_eq!(serde_json::from_str::<Own>(file).unwrap(), own);
    assert_eq!(serde_json::from_str::<ByteSize>("1536").unwrap(), ByteSize(1_536));
    assert!(serde_json::from_str::<ByteSize>("1.5").is_err());
    for size in [0, 1, 1_023, 1 << 10, 1_000_000, 5 << 40, u64::MAX] {
        assert_eq!(ByteSize(size).to_string().parse(), Ok(ByteSize(size)));
    }
    assert_eq!("1.5 GB".parse(), Ok(ByteSize(1_500_000_000)));
}

#[test]
fn a_settings_file_is_applied_when_its_text_changes() {
    let path = std::env::temp_dir().join(format!("mtaio-settings-{}.json", std::process::id()));
    let save = |burst: &str| {
        let text = format!(
            r#"{{ "rate_limits": {{ "clients": {{ "rate": "1/s", "burst": {burst} }} }} }}"#
        );
        std::fs::write(&path, text).unwrap();
    };
    let open = || SettingsFile::open(&path, |text| serde_json::from_str(text));
    let missing = open().unwrap_err().to_string();
    let not_found = std::fs::read(&path).unwrap_err().to_string();
    assert!(missing.starts_with(&format!("settings file `{}`: {not_found}", path.display())));
    save("2");
    let wrong = SettingsFile::open(&path, |_| Err("a mistake\n")).unwrap_err();
    let message = format!("settings file `{}`: a mistake", path.display());
    assert_eq!((with_causes(&wrong), wrong.to_string()), (message.clone(), message));
    let (path, save, open) = (&path, &save, &open);
    Sim::run(0, |rt| async move {
        let file = open().unwrap();
        let clients = file.current().rate_limit("clients").unwrap().build(&rt).unwrap();
        let reload = |name| file.reload(&[(name, &clients)]).map_err(|error| error.to_string());
        assert_eq!(reload("clients"), Ok(false));
        save("3");
        assert_eq!((reload("clients"), clients.burst()), (Ok(true), 3));
        // A mistake is reported once, and changes nothing.
        for (burst, name, mistake) in
            [("0", "clients", "burst`: 0, expected 1 or more"), ("4", "users", "no `users`")]
        {
            save(burst);
            let error = reload(name).unwrap_err();
            assert!(error.contains(mistake), "{error}");
            assert_eq!((reload(name), clients.burst()), (Ok(false), 3));
            assert_eq!(file.current().rate_limit("clients").unwrap().burst, 3);
        }
        save("5");
        assert_eq!((reload("clients"), clients.burst()), (Ok(true), 5));
        std::fs::remove_file(path).unwrap();
        assert!(reload("clients").unwrap_err().contains(&not_found));
    });
}
