//! Calls to other services.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures_util::future::join_all;
use mtaio::batch::Batcher;
use mtaio::keyed::PerKey;
use mtaio::monitor::PolicyCounts;
use mtaio::policy::{
    BreakerError, BreakerSettings, CircuitBreaker, Endpoints, GaveUp, Policy, PolicyError,
    PolicyEvent, Retry, RetryBudget,
};
use mtaio::time::Timeouts;
use mtaio_test::ms;

use super::{Outage, ROUND, Service};

/// A policy with a retry, a budget, a breaker and a timeout.
pub(super) async fn payments(service: &Service) {
    let Service { rt, tally, .. } = service;
    let counts = PolicyCounts::new();
    let budget = RetryBudget::builder(0.1).min_per_second(0).max_saved(2).build().unwrap();
    let breaker = CircuitBreaker::builder(rt).window(10).probes(1).open_for(ROUND * 4);
    let breaker = breaker.listener(transitions(service, "payments")).build().unwrap();
    let retry = Retry::constant(ms(1)).max_attempts(2).budget(&budget).any_error().build().unwrap();
    let policy = Policy::builder(rt).listener(counts.clone()).retry(retry).breaker(&breaker);
    let policy = policy.timeout(ms(100)).build().unwrap();
    service.watch("payments", &counts, PolicyCounts::clone);
    service.watch("payments", &budget, RetryBudget::stats);
    service.watch("payments", &breaker, CircuitBreaker::stats);
    tally.set("breaker_state payments closed", 1);

    loop {
        service.round().await;
        let fails = service.has(Outage::SupplierFails);
        let hangs = service.has(Outage::SupplierHangs);
        let sent = &AtomicU32::new(0);
        let result = policy.run(async move |_| {
            sent.fetch_add(1, Ordering::Relaxed);
            tally.count_up_to("breaker_window_calls payments", 10);
            if hangs {
                pending::<()>().await;
            }
            if fails { Err("503") } else { Ok(()) }
        });
        let reason = match result.await {
            Ok(()) => None,
            Err(PolicyError::Exhausted(error)) => Some(error.reason),
            Err(PolicyError::Open(_)) => Some(GaveUp::Open),
            Err(error) => panic!("{error:?}"),
        };

        let sent = sent.load(Ordering::Relaxed);
        let rejected = u32::from(reason == Some(GaveUp::Open));
        tally.add("policy_attempts_total payments", sent + rejected);
        tally.add("policy_retries_total payments", sent + rejected - 1);
        tally.add("retry_budget_granted_total payments", sent + rejected - 1);
        tally.add("retry_budget_refused_total payments", reason == Some(GaveUp::Budget));
        tally.add("policy_limited_total payments", rejected);
        tally.add("breaker_refused_total payments", rejected);
        tally.add("policy_timed_out_total payments", if hangs { sent } else { 0 });
        if let Some(reason) = reason {
            tally.count(&format!("policy_gave_up_total payments {reason:?}").to_lowercase());
        }
    }
}

/// Counts the changes of a policy's breaker.
fn transitions(service: &Service, name: &'static str) -> impl Fn(&PolicyEvent) + use<> {
    let tally = service.tally.clone();
    move |event| {
        let state = match event {
            PolicyEvent::Opened { .. } => "open",
            PolicyEvent::HalfOpen => "half_open",
            PolicyEvent::Closed => "closed",
            _ => return,
        };
        tally.set(&format!("breaker_window_calls {name}"), 0);
        tally.add(&format!("breaker_opened_total {name}"), state == "open");
        for other in ["open", "half_open", "closed"] {
            tally.set(&format!("breaker_state {name} {other}"), other == state);
        }
    }
}

/// A breaker per host. Hosts are used once, except for one that is down from its first call on.
pub(super) async fn hosts(service: &Service) {
    let Service { rt, tally, registry, .. } = service;
    let breakers = PerKey::<String, _>::builder(rt).idle_after(ROUND * 5);
    let breakers = breakers
        .build(|rt, _| CircuitBreaker::builder(rt).window(3).open_for(ROUND * 15).build())
        .unwrap();
    registry.watch_per_key("hosts", &breakers, CircuitBreaker::stats).unwrap();
    // The breaker that keys beyond the limit would share.
    tally.set("breaker_state hosts closed", 1);

    let mut known = Vec::new();
    let mut failures = 0;
    loop {
        let round = service.round().await;
        let is_down = service.has(Outage::NewHostDown);
        let host = if is_down { "down".to_owned() } else { format!("host-{}", round / 4) };
        let reply = async { if is_down { Err("503") } else { Ok(()) } };
        let result = breakers.get(&host).unwrap().run(reply).await;

        match result {
            Ok(()) => {
                tally.set(&format!("breaker_state hosts {host} closed"), 1);
                tally.count_up_to(&format!("breaker_window_calls hosts {host}"), 3);
            }
            Err(BreakerError::Failed(_)) => failures += 1,
            Err(_) => {
                assert_eq!(failures, 3);
                tally.set("breaker_state hosts down open", 1);
                tally.set("breaker_opened_total hosts down", 1);
                tally.count("breaker_refused_total hosts down");
            }
        }

        let parts = breakers.all_parts();
        let live: Vec<_> = parts.iter().filter_map(|part| part.key().cloned()).collect();
        known
            .iter()
            .filter(|host| !live.contains(*host))
            .for_each(|host: &String| tally.forget(host));
        known = live;
    }
}

/// A primary endpoint and its backup.
pub(super) async fn search(service: &Service) {
    let Service { rt, tally, .. } = service;
    let breaker = BreakerSettings {
        window: 2,
        open_for: ROUND * 15,
        probes: 1,
        ..BreakerSettings::default()
    };
    let endpoints = Endpoints::in_order(["primary", "backup"]).breaker(breaker);
    let endpoints =
        endpoints.configure(|name, endpoint| Ok(endpoint.name(*name))).build(rt).unwrap();
    let retry = Retry::constant(ms(1)).any_error().build().unwrap();
    let policy = Policy::builder(rt).retry(retry).build().unwrap();
    service.watch("search", &endpoints, Endpoints::stats);
    tally.set("endpoint_available search backup", 1);

    loop {
        service.round().await;
        let is_down = service.has(Outage::EndpointDown);
        let reply = endpoints.run(&policy, move |name: Arc<&'static str>, _| async move {
            let fails = is_down && *name == "primary";
            tally.count(&format!("endpoint_attempts_total search {name}"));
            tally.add(&format!("endpoint_failures_total search {name}"), fails);
            if fails { Err("503") } else { Ok(*name) }
        });
        let name = reply.await.unwrap();

        tally.set("endpoint_available search primary", name == "primary");
        if is_down {
            tally.set("endpoint_ejections_total search primary", 1);
        }
    }
}

/// A batcher, and timeouts outside of a policy.
pub(super) async fn lookups(service: &Service) {
    let Service { rt, tally, .. } = service;
    let counted = tally.clone();
    let batcher = Batcher::builder_in_order(rt, move |ids: Vec<u32>| {
        counted.count("bulk_batches_total lookups");
        async move { ids.into_iter().map(Ok::<_, &str>).collect::<Vec<_>>() }
    });
    let batcher = batcher.max_size(2).max_delay(ms(1)).build().unwrap();
    let timeouts = Timeouts::new(rt).default(ms(100)).unwrap();
    service.watch("lookups", &batcher, |batcher| batcher.stats());
    service.watch("lookups", &timeouts, Timeouts::stats);

    loop {
        service.round().await;
        let result = timeouts.run(async {
            join_all((0..3).map(|id| batcher.call(id))).await;
            if service.has(Outage::SupplierHangs) {
                pending::<()>().await;
            }
        });
        tally.add("timeouts_elapsed_total lookups", result.await.is_err());
        tally.count("timeouts_run_total lookups");
        tally.add("bulk_inputs_total lookups", 3);
        tally.set("bulk_largest lookups", 2);
    }
}
