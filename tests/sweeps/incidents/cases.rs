//! The incidents and the healthy services, and what must show for each.

use anyhow::Result;
use mtaio::cache::NodeFaults;
use mtaio::queue::Overflow;

use self::Page::{Misses, Shows};
use super::http::HANG;
use super::http::Naming::{OpenTelemetry, Own};
use super::recording::Start;
use super::redis::Eviction::{AnyKey, KeysWithTtl};
use super::service::Fault::{self, Fail, Hang, Reject, Slow};
use super::service::{Service, TICK};
use super::{background, caches, calls, http, jobs, monitoring, outsiders, queues, redis, writers};
use crate::support::{MINUTE, SECOND};

/// A name, a service, the rule that fires within 15 minutes, if any, and what the page does by then.
pub(super) type Incident = (&'static str, Start, Option<&'static str>, Page);

/// A name, a service, and all the rules that ever fire for it. None of them may be critical.
pub(super) type Healthy = (&'static str, Start, &'static [&'static str]);

/// Whether a newly opened page has an entry under "Needs attention".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Page {
    Shows,
    Misses,
}

const OK: Fault = Fault::None;

#[rustfmt::skip]
pub(super) static INCIDENTS: [Incident; 56] = [
    ("policy fails", |it| calls::policy(it, Fail, TICK), Some("CallsFail"), Shows),
    ("policy hangs", |it| calls::policy(it, Hang, TICK), Some("CallsFail"), Shows),
    ("policy 401", |it| calls::policy(it, Reject, TICK), Some("CallsFailPermanently"), Shows),
    ("policy without retry fails", calls::policy_without_retry, Some("CallsFail"), Shows),
    ("breaker open", calls::breaker_open, Some("BreakerStaysOpen"), Shows),
    ("breaker forced open", calls::breaker_forced_open, Some("BreakerStaysOpen"), Shows),
    ("endpoints first down", |it| calls::endpoints(it, [Fail, OK]), Some("EndpointIsDown"), Shows),
    ("endpoints all down", |it| calls::endpoints(it, [Fail, Fail]), Some("EndpointIsDown"), Shows),
    ("limiter rejects", |it| calls::limiter(it, Slow(60), 4, 1), Some("CallsAreShed"), Shows),
    ("limiter permits stuck", |it| calls::limiter(it, Hang, 10_000, 1), Some("BacklogGrows"), Shows),
    ("rate limiter starves", calls::rate_limiter_starves, Some("BacklogGrows"), Shows),
    ("cache stale", |it| caches::cache(it, Fail), Some("CacheLoadsFail"), Shows),
    ("cache loads hang", |it| caches::cache(it, Hang), Some("CallHangs"), Shows),
    ("cache hit rate collapses", caches::hit_rate_collapses, None, Misses),
    ("layered node down", |it| caches::layered(it, NodeFaults::new().errors(1.0), OK), Some("ServerIsUnreachable"), Shows),
    ("layered stale", |it| caches::layered(it, NodeFaults::new(), Fail), Some("CacheLoadsFail"), Shows),
    ("batcher fails", |it| caches::batcher(it, Fail), Some("WorkFails"), Shows),
    ("batcher hangs", |it| caches::batcher(it, Hang), Some("WorkFails"), Shows),
    ("debouncer fails", |it| caches::debouncer(it, Fail, SECOND), Some("WorkFails"), Shows),
    ("debouncer hangs", |it| caches::debouncer(it, Hang, SECOND), Some("CallHangs"), Shows),
    ("queue consumer hangs", |it| queues::queue(it, Overflow::Block(20), Hang), Some("ConsumerIsStuck"), Shows),
    ("queue drops", |it| queues::queue(it, Overflow::DropOldest(20), Slow(30)), Some("WorkIsDropped"), Shows),
    ("queue rejects", |it| queues::queue(it, Overflow::Error(20), Slow(30)), Some("WorkIsDropped"), Shows),
    ("emitter fails", |it| queues::emitter(it, Fail), Some("WorkFails"), Shows),
    ("emitter hangs", |it| queues::emitter(it, Hang), None, Shows),
    ("topics slow subscriber", |it| queues::topics(it, Overflow::DropOldest(20), Slow(30)), Some("WorkIsDropped"), Shows),
    ("topics subscriber hangs", |it| queues::topics(it, Overflow::Block(20), Hang), Some("ConsumerIsStuck"), Shows),
    ("executor fails", |it| queues::executor(it, Fail, SECOND), Some("WorkFails"), Shows),
    ("executor hangs", |it| queues::executor(it, Hang, SECOND), Some("TasksHang"), Shows),
    ("supervisor crash loop", |it| background::supervised_loop(it, Fail), Some("TaskKeepsFailing"), Shows),
    ("supervisor periodic fails", |it| background::periodic(it, Fail, MINUTE), Some("PeriodicTaskFails"), Shows),
    ("supervisor periodic hangs", |it| background::periodic(it, Hang, MINUTE), Some("CallHangs"), Shows),
    ("supervisor loop hangs", |it| background::supervised_loop(it, Hang), None, Misses),
    ("pipeline skips all", |it| background::import(it, Fail), Some("WorkFails"), Shows),
    ("pipeline hangs", |it| background::import(it, Hang), Some("CallHangs"), Shows),
    ("broker down", |it| background::broker(it, Fail, OK), Some("ServerIsUnreachable"), Shows),
    ("broker all fail", |it| background::broker(it, OK, Fail), Some("WorkFails"), Shows),
    ("broker fetch hangs", |it| background::broker(it, Hang, OK), None, Misses),
    ("lease store down", |it| background::election(it, Fail, OK), Some("ServerIsUnreachable"), Shows),
    ("lease no leader", |it| background::election(it, OK, Fail), Some("NobodyIsLeader"), Shows),
    ("lease leader hangs", |it| background::election(it, OK, Hang), None, Misses),
    ("jobs all fail", background::jobs_all_fail, Some("JobsAreFailing"), Shows),
    ("jobs no workers", background::no_workers, Some("JobQueueIsBehind"), Shows),
    ("jobs one hangs", background::one_job_hangs, Some("CallHangs"), Shows),
    ("jobs store down", background::job_store_down, Some("ServerIsUnreachable"), Shows),
    ("server 500", |it| http::server(it, Own, 500), Some("RequestsFail"), Shows),
    ("server hangs", |it| http::server(it, Own, HANG), Some("RequestsAreNotServed"), Shows),
    ("server 429 for all", |it| http::server(it, Own, 429), Some("RequestsAreLimited"), Shows),
    ("a stream that breaks late", |it| super::streams::breaks_late(it, Own), Some("RequestsFail"), Shows),
    ("client 503", |it| http::client(it, 503), Some("HostFails"), Shows),
    ("client 401", |it| http::client(it, 401), Some("ClientCallsFail"), Shows),
    ("client hangs callers leave", |it| http::client(it, HANG), Some("ClientCallsFail"), Shows),
    ("monitor pager fails", |it| monitoring::pager(it, Fail), Some("MonitoringIsBroken"), Shows),
    ("monitor pager hangs", |it| monitoring::pager(it, Hang), None, Misses),
    ("monitor stops", monitoring::monitor_stops, Some("MonitoringIsBroken"), Misses),
    ("monitor collector panics", monitoring::collector_panics, Some("MonitoringIsBroken"), Shows),
];

/// Some of those incidents with other metric names, little traffic, several instances or restarts.
#[rustfmt::skip]
pub(super) static VARIANTS: [Incident; 12] = [
    ("opentelemetry 500", |it| http::server(it, OpenTelemetry, 500), Some("RequestsFail"), Shows),
    ("opentelemetry hangs", |it| http::server(it, OpenTelemetry, HANG), Some("RequestsAreNotServed"), Shows),
    ("opentelemetry 429 for all", |it| http::server(it, OpenTelemetry, 429), Some("RequestsAreLimited"), Shows),
    ("opentelemetry stream breaks late", |it| super::streams::breaks_late(it, OpenTelemetry), Some("RequestsFail"), Shows),
    ("covered stream breaks late", super::streams::covered_body_breaks_late, Some("RequestsFail"), Shows),
    ("quiet server 500", http::quiet_server_fails, Some("RequestsFail"), Shows),
    ("one instance of six 500", http::one_instance_of_six_fails, Some("InstanceFails"), Shows),
    ("server 500 and restarts", http::server_fails_and_restarts, Some("RequestsFail"), Misses),
    ("quiet policy fails", |it| calls::policy(it, Fail, MINUTE), Some("CallsFail"), Shows),
    ("quiet policy hangs", |it| calls::policy(it, Hang, MINUTE), Some("CallsFail"), Shows),
    ("ten-minute task fails", |it| background::periodic(it, Fail, 10 * MINUTE), Some("PeriodicTaskFails"), Shows),
    ("large queue consumer hangs", |it| queues::queue(it, Overflow::Block(10_000), Hang), Some("ConsumerIsStuck"), Shows),
];

/// Incidents of the rules that the tables above don't fire, and those that other traffic can hide.
#[rustfmt::skip]
pub(super) static FURTHER_INCIDENTS: [Incident; 21] = [
    ("one instance of six hangs", |it| outsiders::one_of_six_drops(it, Own, 1), Some("InstanceHangs"), Shows),
    ("opentelemetry instance hangs", |it| outsiders::one_of_six_drops(it, OpenTelemetry, 1), Some("InstanceHangs"), Shows),
    ("server hangs beside a greedy client", |it| outsiders::greedy_client(it, Own, HANG), Some("RequestsAreNotServed"), Shows),
    ("opentelemetry hangs beside a greedy client", |it| outsiders::greedy_client(it, OpenTelemetry, HANG), Some("RequestsAreNotServed"), Shows),
    ("jobs die", jobs::jobs_die, Some("JobsAreDying"), Shows),
    ("dead jobs pile up", jobs::dead_jobs_pile_up, Some("DeadJobsPileUp"), Shows),
    ("job queue full", jobs::queue_is_full, Some("JobQueueRejectsPushes"), Shows),
    ("job key stuck", jobs::key_is_stuck, Some("JobKeyIsStuck"), Misses),
    ("limiter times out", outsiders::limiter_times_out, Some("CallsAreShed"), Shows),
    ("overload behind a limit", |it| outsiders::overload(it, Own, |_| 18), Some("RequestsAreLimited"), Shows),
    ("opentelemetry overload behind a limit", |it| outsiders::overload(it, OpenTelemetry, |_| 18), Some("RequestsAreLimited"), Shows),
    ("overload hovers at the bound", |it| outsiders::overload(it, Own, outsiders::hovering), Some("RequestsAreLimited"), Shows),
    ("overload falls below the bound", |it| outsiders::overload(it, Own, outsiders::just_above_then_just_below), Some("RequestsAreLimited"), Shows),
    ("jobs may be evicted", |it| redis::job_queue(it, AnyKey), Some("ServerMayEvictWork"), Misses),
    ("stream may be evicted", |it| redis::consumer(it, AnyKey), Some("ServerMayEvictWork"), Misses),
    ("shared cache on a full disk", |it| redis::cache_on_a_full_disk(it, TICK), Some("RemovalsAreStuck"), Shows),
    ("one removal on a full disk", |it| redis::cache_on_a_full_disk(it, 31 * MINUTE), Some("RemovalsAreStuck"), Shows),
    ("writer fails", |it| writers::writer(it, Fail), Some("WorkFails"), Shows),
    ("writer hangs", |it| writers::writer(it, Hang), Some("WorkFails"), Shows),
    ("writer rejects", writers::falls_behind, Some("WorkIsDropped"), Shows),
    ("writer discards", writers::invalid_items, Some("WorkIsDropped"), Shows),
];

/// Services that work as they should while a client or an operator disturbs them. A warning can be
/// right here, on the live page too, but nobody may be woken up.
#[rustfmt::skip]
pub(super) static DISTURBED: [Healthy; 6] = [
    ("scanner", |it| outsiders::scanner(it, Own), &[]),
    ("opentelemetry scanner", |it| outsiders::scanner(it, OpenTelemetry), &[]),
    ("greedy client", |it| outsiders::greedy_client(it, Own, 200), &["RequestsAreLimited"]),
    ("opentelemetry greedy client", |it| outsiders::greedy_client(it, OpenTelemetry, 200), &["RequestsAreLimited"]),
    ("limiter sheds one call in 195", |it| outsiders::limiter_sheds(it, MINUTE), &["CallsAreShed"]),
    ("paused job queue", jobs::paused_queue, &["JobQueueIsBehind"]),
];

#[rustfmt::skip]
pub(super) static HEALTHY: [Healthy; 35] = [
    ("idle", idle, &[]),
    ("bursty", |it| calls::limiter(it, OK, 50, 100), &[]),
    ("deploy", http::deploy, &[]),
    ("flaky", calls::flaky, &[]),
    ("many 404s", |it| calls::lookups(it, 3), &[]),
    ("cold cache", caches::cold_cache, &[]),
    ("slow queue", |it| queues::queue(it, Overflow::Block(20), Slow(10)), &[]),
    ("nightly many jobs", background::nightly_jobs, &["JobQueueIsBehind"]),
    ("nightly long run", |it| background::periodic(it, Slow(1_200), 30 * MINUTE), &["CallHangs"]),
    ("lock", background::lock, &[]),
    ("breaker open then idle", calls::breaker_open_then_idle, &[]),
    ("gets with a rare load", caches::gets_with_a_rare_load, &[]),
    ("event without a listener", queues::event_without_a_listener, &[]),
    ("debouncer with a long max_delay", |it| caches::debouncer(it, OK, MINUTE), &[]),
    ("nearly always 404", |it| calls::lookups(it, 100), &[]),
    ("route fails and goes quiet", http::route_fails_and_goes_quiet, &[]),
    ("webhooks with a dead host", http::webhooks, &["BreakerStaysOpen", "HostFails"]),
    ("nearly always 404 in a cache", caches::cached_lookups, &[]),
    ("nearly always 404 in a client", http::client_lookups, &[]),
    ("queue drained on a schedule", queues::queue_drained_on_a_schedule, &[]),
    ("queue of the latest value", |it| queues::queue(it, Overflow::Latest, Slow(10)), &[]),
    ("slow subscriber with backpressure", |it| queues::topics(it, Overflow::Block(20), Slow(10)), &[]),
    ("long-lived tasks", |it| queues::executor(it, OK, 40 * MINUTE), &[]),
    ("task succeeds after retries", background::task_that_succeeds_after_retries, &[]),
    ("leader and follower", |it| background::election(it, OK, OK), &[]),
    ("clients hedge against one instance", |it| outsiders::one_of_six_drops(it, Own, 2), &[]),
    ("some clients exceed their quota", outsiders::some_exceed_their_quota, &[]),
    ("limiter sheds in a rare burst", |it| outsiders::limiter_sheds(it, 15 * MINUTE), &[]),
    ("busy job key", jobs::busy_key, &[]),
    ("jobs on a server that evicts keys with a TTL", |it| redis::job_queue(it, KeysWithTtl), &[]),
    ("stream on a server that evicts keys with a TTL", |it| redis::consumer(it, KeysWithTtl), &[]),
    ("cancelled removals", redis::cancelled_removals, &[]),
    ("healthy writer", |it| writers::writer(it, OK), &[]),
    ("writer with a flaky sink", |it| writers::flaky(it, SECOND), &[]),
    ("writer with a flaky sink and a long max_delay", |it| writers::flaky(it, 20 * MINUTE), &[]),
];

pub(super) fn incidents() -> impl Iterator<Item = &'static Incident> {
    INCIDENTS.iter().chain(&VARIANTS).chain(&FURTHER_INCIDENTS)
}

/// Each component is used once, and then never again.
fn idle(service: &Service) -> Result<()> {
    calls::policy(service, OK, 1_000 * MINUTE)?;
    background::periodic(service, OK, 1_000 * MINUTE)
}
