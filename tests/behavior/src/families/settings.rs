//! The standard policy or one from `PolicySettings`, with an optional hot reload.

use futures_util::FutureExt;
use futures_util::future::join3;
use mtaio::RuntimeExt;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::monitor::Registry;
use mtaio::policy::{
    Attempt, BoxPolicy, BreakerSettings, HedgeSettings, Policy, PolicySettings, RetrySettings,
    UnlessPermanent,
};

use crate::service::Fault;
use crate::world::{Error, World, ms};
use crate::{caller, health};

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let reloads = w.flag("reload");
    let initial = if reloads { PolicySettings::default() } else { settings(&w) };
    let registry = Registry::new();
    let policy = policy(&w, &initial)?;
    if w.flag("watched") {
        registry.watch_policy("supplier", &policy)?;
    }

    let calls = w.number("calls", "4 15 40");
    let gap = ms(w.number("gap_ms", "300 20"));
    let call = |id| call(&w, &policy, id).boxed_local();
    let reload = async {
        if !reloads {
            return Ok(());
        }
        w.sleep(w.about(gap * calls / 2, "reload")).await;
        policy.apply(&settings(&w))
    };

    let callers = caller::send(&w, calls, gap, &call);
    let ((), reloaded, ()) = join3(callers, reload, health::check(&w, &registry)).await;
    log_metrics(&w, &registry);
    Ok(reloaded?)
}

/// Logs each series as a field, so that new metrics are ignored.
fn log_metrics(w: &World, registry: &Registry) {
    let text = registry.render();
    let samples = text.lines().filter(|line| line.starts_with("mtaio_policy_"));
    for (series, value) in samples.filter_map(|sample| sample.split_once(' ')) {
        w.log(&format!(".{series}"), value);
    }
}

async fn call(w: &World, policy: &BoxPolicy<u64, Error>, id: u64) -> Result<String, Error> {
    let service = w.clone();
    let attempt = async move |_: Attempt| service.call("service", id).await.map_err(Fault::marked);
    match policy.run(attempt).await {
        Ok(value) => Ok(value.to_string()),
        Err(error) => Err(error.to_string().into()),
    }
}

fn policy(w: &World, settings: &PolicySettings) -> Result<BoxPolicy<u64, Error>, Error> {
    if w.choose("built_by", "settings settings settings standard") == "standard" {
        let mut policy = Policy::standard(w, UnlessPermanent);
        if w.flag("max_silence") {
            policy = policy.max_silence(ms(1_200))?;
        }
        return Ok(policy.boxed());
    }

    let builder = Policy::builder(w).listener(w.clone());
    let Some(permits) = w.optional("permits", "none none 2") else {
        return Ok(builder.settings(settings, UnlessPermanent)?.build()?.boxed());
    };

    let permits = ConcurrencyLimiter::new(w, permits)?;
    let builder = builder
        .settings_with(settings, UnlessPermanent, |attempt| attempt.concurrency_limit(&permits))?;
    Ok(builder.build()?.boxed())
}

fn settings(w: &World) -> PolicySettings {
    let mut settings = PolicySettings::default();
    if w.flag("short_times") {
        settings.deadline = Some(ms(2_000));
        settings.timeout = Some(ms(600));
    }
    if w.flag("no_budget") {
        settings.budget = None;
    }
    if w.flag("hedge") {
        settings.hedge = Some(HedgeSettings { after: ms(130), ..HedgeSettings::default() });
    }

    let retry = RetrySettings::default();
    settings.retry = match w.choose("retry", "default default off more not_idempotent") {
        "off" => None,
        "more" => Some(RetrySettings { max_attempts: 6, ..retry }),
        "not_idempotent" => Some(RetrySettings { idempotent: false, ..retry }),
        _ => Some(retry),
    };

    let breaker = BreakerSettings::default();
    settings.breaker = match w.choose("breaker", "default default off eager slow_calls") {
        "off" => None,
        "eager" => Some(BreakerSettings { min_calls: Some(3), open_for: ms(1_500), ..breaker }),
        "slow_calls" => Some(BreakerSettings { slow_after: Some(ms(500)), ..breaker }),
        _ => Some(breaker),
    };
    settings
}
