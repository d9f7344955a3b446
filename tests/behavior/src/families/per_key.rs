//! Tenants that come and go, each with its own policy in a `PerKey`.

use futures_util::FutureExt;
use futures_util::future::join3;
use mtaio::keyed::{InUse, Notice, PerKey};
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::monitor::Registry;
use mtaio::policy::{Attempt, BoxPolicy, CircuitBreaker, Policy};
use mtaio::{ConfigError, RuntimeExt};

use crate::history::Guard;
use crate::service::Fault;
use crate::world::{Error, World, ms};
use crate::{caller, health};

type Tenants = PerKey<u64, Tenant>;

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let tenants = tenants(&w)?;
    let registry = Registry::new();
    registry.watch_per_key("tenants", &tenants, |tenant| tenant.policy.breaker_stats())?;

    let calls = w.number("calls", "10 30");
    let gap = ms(w.number("gap_ms", "300 60"));
    let call = |id| call(&w, &tenants, id).boxed_local();
    let callers = caller::send(&w, calls, gap, &call);
    join3(callers, look_up_often(&w, &tenants), health::check(&w, &registry)).await;

    // Sorted, so that the order of the drops doesn't depend on the hasher either.
    let mut remaining = tenants.all_parts();
    remaining.sort_by_key(|tenant| tenant.key().copied());
    drop(tenants);
    for tenant in remaining {
        w.log("remains", format_args!("{:?}", tenant.key()));
    }
    Ok(())
}

fn tenants(w: &World) -> Result<Tenants, ConfigError> {
    let builder = PerKey::builder(w)
        .max_keys(w.number("max_keys", "100 100 3"))
        .idle_after(ms(w.number("idle_after", "300000 300 300 1000")));
    let shared = RateLimiter::new(w, Rate::per_second(2)?, 10)?;
    let w = w.clone();
    builder.build(move |_, key| Tenant::new(&w, key.copied(), &shared))
}

async fn call(w: &World, tenants: &Tenants, id: u64) -> Result<String, Error> {
    let key = w.pick(("key", id)) % w.number::<u64>("keys", "3 8");
    let tenant = tenants.get(&key);
    w.log("get", format_args!("{key} {:?} of {}", tenant.key(), tenants.len()));

    let attempt = |_: Attempt| w.call("service", id).boxed();
    let value = if w.flag("clone_policy") {
        let policy = tenant.policy.clone();
        drop(tenant);
        policy.run(attempt).await?
    } else {
        tenant.policy.run(attempt).await?
    };
    Ok(value.to_string())
}

/// Only lookups evict keys, so without a busy tenant the others stay for much longer.
async fn look_up_often(w: &World, tenants: &Tenants) {
    for lookup in 0..w.number::<u32>("lookups", "0 200 200") {
        w.sleep(w.about(ms(35), ("lookup", lookup))).await;
        tenants.get(&0);
    }
}

struct Tenant {
    w: World,
    key: Option<u64>,
    policy: BoxPolicy<u64, Fault>,
    _guard: Guard,
}

impl Tenant {
    fn new(w: &World, key: Option<u64>, shared: &RateLimiter) -> Result<Self, ConfigError> {
        w.log("make", format_args!("{key:?}"));
        if key == Some(1) && w.flag("make_fails") {
            return Err(ConfigError::new("tenant", "1", "a known tenant"));
        }

        let policy = policy(w, shared)?;
        Ok(Self { w: w.clone(), key, policy, _guard: w.guard(format_args!("tenant {key:?}")) })
    }
}

impl InUse for Tenant {
    fn is_in_use(&self) -> bool {
        let is_in_use = self.policy.is_in_use();
        self.w.log("is_in_use", format_args!("{:?} {is_in_use}", self.key));
        is_in_use
    }

    fn set_notice(&self, notice: &Notice) {
        self.policy.set_notice(notice);
    }
}

fn policy(w: &World, shared: &RateLimiter) -> Result<BoxPolicy<u64, Fault>, ConfigError> {
    let breaker = CircuitBreaker::builder(w).window(4).min_calls(1).open_for(ms(2_000)).build()?;
    let permits = ConcurrencyLimiter::new(w, w.number("permits", "100 1"))?;
    let rate = match w.choose("rate", "ample own shared") {
        "own" => RateLimiter::new(w, Rate::per_minute(30)?, 2)?,
        "shared" => shared.clone(),
        _ => RateLimiter::new(w, Rate::per_second(1_000)?, 1_000)?,
    };

    let policy = Policy::builder(w).breaker(&breaker).concurrency_limit(&permits).rate_limit(&rate);
    Ok(policy.timeout(ms(3_000)).build()?.boxed())
}
