use std::time::Duration;

use futures::stream;
use mtaio::batch::Debouncer;
use mtaio::executor::{CancellationToken, TaskExecutor};
use mtaio::keyed::PerKey;
use mtaio::pipeline::{Batch, Parallel, pipeline};
use mtaio::scope::ResourceScope;
use mtaio::settings::{
    ByteSize, HumanDuration, Reload, ServiceSettings, SettingsFile, WindowSettings,
};
use mtaio::supervisor::{Restart, Supervisor};
use mtaio_sim::Sim;

use crate::config::table::{SOME, Table};

pub(crate) fn refuse(rt: &Sim, table: &mut Table) {
    table.each("executor::TaskExecutor::limit", "limit", [0_usize], SOME, |n| {
        TaskExecutor::new(rt).limit(n)
    });
    table.period("scope::ResourceScope::close_within", "close_within", |d| {
        ResourceScope::new(rt).close_within(d)
    });
    let scope = ResourceScope::new(rt);
    table.period("scope::Scoped::close_within", "close_within", |d| {
        scope.add_with("it", (), async |()| {}).close_within(d)
    });
    supervision(rt, table);
    let part = |_: &_, _: Option<&u32>| Ok(());
    for of in [
        "keyed::PerKeyBuilder::max_keys",
        "keyed::PerKeyBuilder::build",
        "keyed::PerKeyBuilder::build_with",
    ] {
        table.each(of, "max_keys", [0_usize], SOME, |n| {
            PerKey::<u32, _>::builder(rt).max_keys(n).build_with(|(): &()| false, part)
        });
    }
    table.period("keyed::PerKeyBuilder::idle_after", "idle_after", |d| {
        PerKey::<u32, _>::builder(rt).idle_after(d).build_with(|(): &()| false, part)
    });
    let quotas = PerKey::<u32, _>::builder(rt).build_with(
        |(): &()| false,
        |_: &_, tenant: Option<&u32>| match tenant {
            Some(_) => Err(mtaio::ConfigError::new("quota", "0", SOME)),
            None => Ok(()),
        },
    );
    table.refused("keyed::PerKey::get", "quota", "0", SOME, quotas.unwrap().get(&7));
    debouncers(rt, table);
    pipelines(table);
    runs(rt, table);
    settings(rt, table);
}

fn debouncers(rt: &Sim, table: &mut Table) {
    let save = async |_: (u32, u32)| Ok::<_, String>(());
    let builder = || Debouncer::builder(rt, Duration::from_secs(1), None);
    table.period("batch::Debouncer::builder", "quiet", |d| {
        Debouncer::builder(rt, d, None).build(save)
    });
    table.period("batch::Debouncer::builder", "max_delay", |d| {
        Debouncer::builder(rt, Duration::from_secs(1), d).build(save)
    });
    let too_short = [Duration::from_millis(999)];
    table.each("batch::Debouncer::builder", "max_delay", too_short, "at least `quiet`", |d| {
        Debouncer::builder(rt, Duration::from_secs(1), d).build(save)
    });
    for of in ["batch::DebouncerBuilder::max_keys", "batch::DebouncerBuilder::build"] {
        table.each(of, "max_keys", [0_usize], SOME, |n| builder().max_keys(n).build(save));
    }
    table.each("batch::DebouncerBuilder::concurrency", "concurrency", [0_usize], SOME, |n| {
        builder().concurrency(n).build(save)
    });
}

fn settings(rt: &Sim, table: &mut Table) {
    let limiter = WindowSettings::default().build(rt).unwrap();
    let time = "a time with its unit, such as \"250ms\" or \"1m 30s\"";
    table.each("settings::HumanDuration::from_str", "duration", ["", "5"], time, |text| {
        text.parse::<HumanDuration>()
    });
    let size = "a whole number, or a size such as \"64 MiB\"";
    table.each("settings::ByteSize::from_str", "size", ["", "5 mib"], size, |text| {
        text.parse::<ByteSize>()
    });
    let none = ServiceSettings::default();
    let any_file = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    let file =
        SettingsFile::open(any_file, |_| Ok::<_, String>(ServiceSettings::default())).unwrap();
    table.period("settings::SettingsFile::reload_every", "period", |period| {
        file.reload_every(rt, period, &[], drop)
    });
    for (of, section, refused) in [
        ("settings::ServiceSettings::policy", "policies", none.policy("x").map(drop)),
        ("settings::ServiceSettings::rate_limit", "rate_limits", none.rate_limit("x").map(drop)),
        (
            "settings::ServiceSettings::concurrency_limit",
            "concurrency_limits",
            none.concurrency_limit("x").map(drop),
        ),
        (
            "settings::ServiceSettings::resource_limit",
            "resource_limits",
            none.resource_limit("x").map(drop),
        ),
        (
            "settings::ServiceSettings::adaptive_rate_limit",
            "adaptive_rate_limits",
            none.adaptive_rate_limit("x").map(drop),
        ),
        (
            "settings::ServiceSettings::adaptive_concurrency_limit",
            "adaptive_concurrency_limits",
            none.adaptive_concurrency_limit("x").map(drop),
        ),
        ("settings::ServiceSettings::cache", "caches", none.cache("x").map(drop)),
        ("settings::SettingsFile::cache", "caches", file.cache::<u32, u32>("x").map(drop)),
        (
            "settings::ServiceSettings::layered_cache",
            "layered_caches",
            none.layered_cache("x").map(drop),
        ),
        (
            "settings::ServiceSettings::distributed_cache",
            "distributed_caches",
            none.distributed_cache("x").map(drop),
        ),
        (
            "settings::ServiceSettings::window_limit",
            "window_limits",
            none.window_limit("x").map(drop),
        ),
        ("settings::ServiceSettings::apply", "window_limits", none.apply(&[("x", &limiter)])),
        (
            "settings::Reload::prepare",
            "window_limits",
            limiter.prepare(&none, &none, "x").map(drop),
        ),
    ] {
        table.refused(of, section, "no `x`", "settings of that name", refused);
    }
    let no_limit = WindowSettings { limit: 0, ..WindowSettings::default() };
    table.refused("limit::WindowSettings::build", "limit", "0", SOME, no_limit.build(rt));
    table.refused("limit::WindowLimiter::apply", "limit", "0", SOME, limiter.apply(&no_limit));
}

fn supervision(rt: &Sim, table: &mut Table) {
    let build = |restart| Supervisor::new(rt, &CancellationToken::new()).restart(restart);
    table.period("supervisor::Restart::healthy_after", "healthy_after", |d| {
        build(Restart::new().healthy_after(d))
    });
    table.period("supervisor::Restart::give_up_after", "within", |d| {
        build(Restart::new().give_up_after(1, d))
    });
    table.period("supervisor::Supervisor::try_spawn_every", "pause", |d| {
        Supervisor::new(rt, &CancellationToken::new())
            .try_spawn_every("job", d, async || Ok::<_, String>(()))
    });
    table.period("supervisor::Supervisor::try_spawn_at_fixed_rate", "period", |d| {
        let job = async || Ok::<_, String>(());
        Supervisor::new(rt, &CancellationToken::new())
            .try_spawn_at_fixed_rate("job", mtaio::Instant::ZERO, d, job)
            .map(drop)
    });
    let most = "at most 10000";
    table.each("supervisor::Supervisor::restart", "restarts", [10_001_usize], most, |n| {
        build(Restart::new().give_up_after(n, Duration::from_secs(1)))
    });
}

fn pipelines(table: &mut Table) {
    let stage = async |item: u32| Ok::<_, String>(item);
    table.each("pipeline::Builder::build", "buffer", [0_usize], SOME, |n| {
        pipeline::<String>().then(stage).buffer(n).build()
    });
    table.each("pipeline::Builder::buffer", "buffer", [0_usize], SOME, |n| {
        pipeline::<String>().then(stage).buffer(n).build()
    });
    table.each("pipeline::Parallel::ordered", "limit", [0_usize], SOME, |n| {
        pipeline::<String>().map_async(Parallel::ordered(n), stage).build()
    });
    table.each("pipeline::Parallel::unordered", "limit", [0_usize], SOME, |n| {
        pipeline::<String>().map_async(Parallel::unordered(n), stage).build()
    });
    table.each("pipeline::Parallel::by_key", "limit", [0_usize], SOME, |n| {
        pipeline::<String>().map_async(Parallel::by_key(n, |item: &u32| *item), stage).build()
    });
    let batch = async |items: Vec<u32>| Ok::<_, String>(items.len());
    table.each("pipeline::Batch::size", "size", [0_usize], SOME, |n| {
        pipeline::<String>().batch(Batch::size(n), batch).build()
    });
    let each = async |_: Vec<u32>| Vec::<Result<(), String>>::new();
    table.each("pipeline::Builder::max_weight", "max_weight", [0_usize], SOME, |n| {
        pipeline::<String>().batch(Batch::size(9), batch).max_weight(n, |_| 1).build()
    });
    table.each("pipeline::Builder::max_weight", "max_weight", [0_usize], SOME, |n| {
        pipeline::<String>().batch_each(Batch::size(9), each).max_weight(n, |_| 1).build()
    });
    table.each("pipeline::Builder::by_key", "max_keys", [0_usize], SOME, |n| {
        pipeline::<String>().batch(Batch::size(9), batch).by_key(n, |_| 1).build()
    });
    table.each("pipeline::Builder::by_key", "max_keys", [0_usize], SOME, |n| {
        pipeline::<String>().batch_each(Batch::size(9), each).by_key(n, |_| 1).build()
    });
    table.each("pipeline::Batch::concurrency", "concurrency", [0_usize], SOME, |n| {
        pipeline::<String>().batch(Batch::size(9).concurrency(n), batch).build()
    });
    let enough = "at least the concurrency limit";
    table.each("pipeline::Parallel::lookahead", "lookahead", [0_usize, 7], enough, |n| {
        pipeline::<String>().map_async(Parallel::ordered(8).lookahead(n), stage).build()
    });
    table.period("pipeline::Batch::within", "within", |d| {
        pipeline::<String>().batch(Batch::size(9).within(d), batch).build()
    });
}

fn runs(rt: &Sim, table: &mut Table) {
    let batch = async |items: Vec<u32>| Ok::<_, String>(items.len());
    let batches = pipeline::<String>().batch(Batch::size(9), batch).build().unwrap();
    let limit = |n| batches.run(rt, stream::empty()).max_in_flight(n).map(drop);
    table.each("pipeline::Run::max_in_flight", "max_in_flight", [0_usize], SOME, limit);
    let enough = "enough items to fill every batch that has no `within`";
    table.each("pipeline::Run::max_in_flight", "max_in_flight", [1_usize, 8], enough, limit);
}
