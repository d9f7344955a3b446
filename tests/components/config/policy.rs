use std::time::Duration;

use mtaio::batch::Batcher;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{
    Always, BreakerSettings, BudgetSettings, CircuitBreaker, Hedge, Limit, Policy, PolicySettings,
    Retry, RetryBudget, RetryBuilder, RetrySettings,
};
use mtaio::time::Jitter;
use mtaio_sim::Sim;

use crate::config::table::{NO_PARTS, SOME, Table};

const CALLS: &str = "1 to 1000000";
const SHARE: &str = "more than 0 and at most 1";

pub(crate) fn refuse(rt: &Sim, table: &mut Table) {
    retries(table);
    budgets(table);
    breakers(rt, table);
    others(rt, table);
    policies(rt, table);
    #[cfg(feature = "tower")]
    layers(rt, table);
}

fn retries(table: &mut Table) {
    let second = Duration::from_secs(1);
    let retry = || Retry::exponential(second);
    table.each("policy::RetryBuilder::build", "max_attempts", [0_u32], SOME, |n| {
        retry().max_attempts(n).build()
    });
    table.each("policy::RetryBuilder::max_attempts", "max_attempts", [0_u32], SOME, |n| {
        retry().max_attempts(n).build()
    });
    table.period("policy::RetryBuilder::max_time", "max_time", |d| retry().max_time(d).build());
    table.period("policy::RetryBuilder::max_retry_after", "max_retry_after", |d| {
        retry().max_retry_after(d).build()
    });
    let delays = [Duration::ZERO, Duration::from_millis(999), Duration::MAX];
    let allowed = "at least the first delay and at most 100 years";
    table.each("policy::RetryBuilder::max_delay", "max_delay", delays, allowed, |d| {
        retry().max_delay(d).build()
    });
    let endless = [Duration::MAX];
    table.each("policy::Retry::constant", "delay", endless, "at most 100 years", |d| {
        Retry::constant(d).build()
    });
    table.period("policy::RetryBuilder::last_attempt", "last_attempt", |d| {
        retry().last_attempt(d).build()
    });
    let none = [Duration::ZERO];
    let allowed = "more than zero for a delay that grows";
    table.each("policy::RetryBuilder::first_delay", "first", none, allowed, |d| {
        Retry::builder().first_delay(d).build()
    });
    let build = |retry: RetryBuilder| retry.build();
    table.each("policy::Retry::exponential", "first", endless, "at most 100 years", |d| {
        build(Retry::exponential(d))
    });
    table.each("policy::Retry::exponential", "first", none, allowed, |d| {
        build(Retry::exponential(d))
    });
}

fn budgets(table: &mut Table) {
    let ratios = [0.0, -1.0, 0.0001, 11.0, f64::NAN, f64::INFINITY, f64::NEG_INFINITY];
    for of in ["policy::RetryBudget::builder", "policy::RetryBudgetBuilder::build"] {
        table.each(of, "ratio", ratios, "0.001 to 10", |ratio| RetryBudget::builder(ratio).build());
    }
    table.each("policy::RetryBudgetBuilder::max_saved", "max_saved", [0, u32::MAX], CALLS, |n| {
        RetryBudget::builder(0.1).max_saved(n).build()
    });
    table.each(
        "policy::RetryBudgetBuilder::min_per_second",
        "min_per_second",
        [1_000_001, u32::MAX],
        "at most 1000000",
        |n| RetryBudget::builder(0.1).min_per_second(n).build(),
    );
}

fn breakers(rt: &Sim, table: &mut Table) {
    let builder = || CircuitBreaker::builder(rt);
    table.each("policy::BreakerBuilder::build", "probes", [0], CALLS, |n| {
        builder().probes(n).build()
    });
    table.period("policy::BreakerBuilder::max_silence", "max_silence", |limit| {
        builder().max_silence(limit).build()
    });
    let calls = [0, 1_000_001, u32::MAX];
    table.each("policy::BreakerBuilder::window", "window", calls, CALLS, |n| {
        builder().window(n).build()
    });
    table.each("policy::BreakerBuilder::probes", "probes", calls, CALLS, |n| {
        builder().probes(n).build()
    });
    table.each("policy::BreakerBuilder::min_calls", "min_calls", calls, CALLS, |n| {
        builder().min_calls(n).build()
    });
    table.each("policy::BreakerBuilder::min_calls", "min_calls", [101], "at most `window`", |n| {
        builder().min_calls(n).build()
    });
    table.period("policy::BreakerBuilder::time_window", "time_window", |d| {
        builder().time_window(d).build()
    });
    let short = [Duration::from_nanos(9)];
    table.each("policy::BreakerBuilder::time_window", "time_window", short, "10 ns or more", |d| {
        builder().time_window(d).build()
    });
    table.period("policy::BreakerBuilder::open_for", "open_for", |d| builder().open_for(d).build());
    table.period("policy::BreakerBuilder::slow_calls", "slow_calls", |d| {
        builder().slow_calls(d, 0.5).build()
    });
    let no_shares = || NO_PARTS.into_iter().chain([0.0]);
    table.each("policy::BreakerBuilder::slow_calls", "slow_calls", no_shares(), SHARE, |rate| {
        builder().slow_calls(Duration::from_secs(1), rate).build()
    });
    table.each(
        "policy::BreakerBuilder::failure_rate",
        "failure_rate",
        no_shares(),
        SHARE,
        |rate| builder().failure_rate(rate).build(),
    );
}

fn others(rt: &Sim, table: &mut Table) {
    table.period("policy::Hedge::after", "after", Hedge::after);
    let hedge = Hedge::after(Duration::from_secs(1)).unwrap();
    table.each("policy::Hedge::max_calls", "max_calls", [0, 1, 101, u32::MAX], "2 to 100", |n| {
        hedge.clone().max_calls(n)
    });
    let bulk = || {
        Batcher::<u32, u32, String>::builder_in_order(rt, async |inputs: Vec<u32>| {
            inputs.into_iter().map(Ok).collect::<Vec<_>>()
        })
    };
    for of in ["batch::BatcherBuilder::build", "batch::BatcherBuilder::max_size"] {
        table.each(of, "max_size", [0, 1_000_001, usize::MAX], CALLS, |n| {
            bulk().max_size(n).build()
        });
    }
    let of = "batch::BatcherBuilder::concurrency";
    table.each(of, "concurrency", [0, 1_000_001, usize::MAX], CALLS, |n| {
        bulk().concurrency(n).build()
    });
    let expected = "one with `concurrency`, so that a hung batch frees its slot";
    table.refused(of, "timeout", "none", expected, bulk().concurrency(1).build());
    table.period("batch::BatcherBuilder::max_delay", "max_delay", |d| bulk().max_delay(d).build());
    table.period("batch::BatcherBuilder::timeout", "timeout", |d| bulk().timeout(d).build());
    table.each("batch::BatcherBuilder::max_weight", "max_weight", [0_usize], SOME, |n| {
        bulk().max_weight(n, |_| 1).build()
    });
}

/// Other tests cover the order of stages.
fn policies(rt: &Sim, table: &mut Table) {
    table.period("policy::Builder::deadline", "deadline", |d| {
        Policy::<()>::builder(rt).deadline(d).build()
    });
    table.period("policy::Builder::timeout", "timeout", |d| {
        Policy::<()>::builder(rt).timeout(d).build()
    });
    table.period("policy::Builder::idle_timeout", "idle_timeout", |d| {
        Policy::<()>::builder(rt).idle_timeout(d).build()
    });
    table.period("policy::Builder::build", "timeout", |d| {
        Policy::<()>::builder(rt).timeout(d).build()
    });
    let retry = RetrySettings { max_attempts: 0, ..RetrySettings::default() };
    let settings = PolicySettings { retry: Some(retry), ..PolicySettings::default() };
    let refused = Policy::<()>::builder(rt).settings(&settings, Always);
    table.refused("policy::Builder::settings", "settings", "retry.max_attempts = 0", SOME, refused);
    let in_use = Policy::<()>::builder(rt).settings(&PolicySettings::default(), Always).unwrap();
    let in_use = in_use.build().unwrap();
    let of = "policy::Policy::max_silence";
    table.period(of, "max_silence", |limit| in_use.clone().max_silence(limit));
    let custom = Policy::<()>::builder(rt).build().unwrap().max_silence(Duration::from_secs(1));
    let expected = "one that was built with `standard` or `settings`";
    table.refused(of, "max_silence", "a policy with other stages", expected, custom);
    let renamed = Policy::<()>::standard(rt, Always).named("stock").unwrap().named("prices");
    let value = r#""prices" for a policy that is named "stock""#;
    let expected = "the name that the policy and its clones already have";
    table.refused("policy::Policy::named", "name", value, expected, renamed);
    let of = "policy::Policy::apply";
    table.refused(of, "settings", "retry.max_attempts = 0", SOME, in_use.apply(&settings));
    table.each("policy::CircuitBreaker::apply", "probes", [0_u32], CALLS, |probes| {
        let breaker = CircuitBreaker::builder(rt).build().unwrap();
        breaker.apply(&BreakerSettings { probes, ..BreakerSettings::default() })
    });
    table.each("policy::RetryBudget::apply", "ratio", [0.0], "0.001 to 10", |ratio| {
        let budget = RetryBudget::builder(0.1).build().unwrap();
        budget.apply(&BudgetSettings { ratio, ..BudgetSettings::default() })
    });
    let names = "none, full, equal or decorrelated";
    table.each("time::Jitter::from_str", "jitter", ["some"], names, str::parse::<Jitter>);
    let limiter = ConcurrencyLimiter::new(rt, 8).unwrap();
    table.each("policy::Limit::weight", "weight", [0_u32], SOME, |n| {
        Policy::<()>::builder(rt).limit(Limit::new(&limiter).weight(n)).build()
    });
}

#[cfg(feature = "tower")]
fn layers(rt: &Sim, table: &mut Table) {
    use mtaio::settings::{Reload, ServiceSettings};

    let budget = BudgetSettings { ratio: 0.0, ..BudgetSettings::default() };
    let settings = PolicySettings { budget: Some(budget), ..PolicySettings::default() };
    let layer = Policy::<()>::builder(rt).settings(&PolicySettings::default(), Always).unwrap();
    let layer = layer.build().unwrap().layer();
    let refused = layer.apply(&settings);
    let of = "policy::tower::PolicyLayer::apply";
    table.refused(of, "settings", "budget.ratio = 0", "0.001 to 10", refused);

    let none = ServiceSettings::default();
    let refused = layer.prepare(&none, &none, "x").map(drop);
    let of = "settings::PolicyLayer::prepare";
    table.refused(of, "policies", "no `x`", "settings of that name", refused);
}
