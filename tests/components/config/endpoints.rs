use std::time::Duration;

use mtaio::RetryAfter;
use mtaio::limit::{MAX_PAUSE, Rate, RateLimiter};
use mtaio::policy::{BreakerSettings, Endpoints, Policy, Retry, Verdict};
use mtaio_sim::Sim;

use crate::config::table::{SOME, Table};

const PAUSE: &str = "more than zero and at most 1 hour";

pub(crate) fn refuse(rt: &Sim, table: &mut Table) {
    let two = || Endpoints::in_order([1, 2]);
    let none = Endpoints::<u32>::in_order([]).build(rt);
    table.refused("policy::EndpointsBuilder::build", "endpoints", "0", SOME, none);
    let built = two().build(rt).unwrap();
    table.refused("policy::Endpoints::replace", "endpoints", "0", SOME, built.replace([]));
    let replaced = built.replace_by_key([], |value| *value);
    table.refused("policy::Endpoints::replace_by_key", "endpoints", "0", SOME, replaced);

    let limited = two().configure(|_, endpoint| {
        let rate = RateLimiter::new(endpoint.runtime(), Rate::per_second(1)?, 0)?;
        Ok(endpoint.rate_limit(&rate))
    });
    table.refused("policy::EndpointsBuilder::configure", "burst", "0", SOME, limited.build(rt));

    let breaker = two().breaker(BreakerSettings { probes: 0, ..BreakerSettings::default() });
    let of = "policy::EndpointsBuilder::breaker";
    table.refused(of, "probes", "0", "1 to 1000000", breaker.build(rt));
    let of = "policy::EndpointsBuilder::max_ejection";
    table.period(of, "max_ejection", |max| two().max_ejection(max).build(rt));
    let short = two().max_ejection(Duration::from_secs(4)).build(rt);
    table.refused(of, "max_ejection", "4s", "at least the breaker's `open_for`", short);
    table.period("policy::EndpointsBuilder::max_wait", "max_wait", |max| {
        two().max_wait(max).build(rt)
    });
    table.period("policy::EndpointsBuilder::timeout", "timeout", |limit| {
        two().timeout(limit).build(rt)
    });
    table.period("policy::EndpointsBuilder::max_silence", "max_silence", |limit| {
        two().max_silence(limit).build(rt)
    });
    table.period("policy::EndpointsBuilder::probe_streams_for", "probe_streams_for", |limit| {
        two().probe_streams_for(limit).build(rt)
    });

    let pauses = [Duration::ZERO, MAX_PAUSE + Duration::from_nanos(1), Duration::MAX];
    table.each("policy::EndpointsBuilder::max_pause", "max_pause", pauses, PAUSE, |max| {
        two().max_pause(max).build(rt)
    });
    let rate = RateLimiter::new(rt, Rate::per_second(1).unwrap(), 1).unwrap();
    let (of, field) = ("policy::Builder::pause_on_retry_after", "pause_on_retry_after");
    let pause = |max| Policy::<RetryAfter>::builder(rt).pause_on_retry_after(&rate, max);
    table.each(of, field, pauses, PAUSE, |max| pause(max).build());
    let outside = pause(MAX_PAUSE).retry(Retry::builder().any_error().build().unwrap()).build();
    table.refused(
        of,
        field,
        "outside `retry`",
        "inside `retry`, where it sees each attempt",
        outside,
    );
    table.each("policy::Builder::pause_on_retry_after_with", field, pauses, PAUSE, |max| {
        Policy::builder(rt).pause_on_retry_after_with(&rate, max, |(): &()| Verdict::Again).build()
    });
}
