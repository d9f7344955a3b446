//! A deadline, a breaker or a timeout that is added beside `settings`.

use std::future::pending;

use mtaio::policy::{
    Always, BreakerSettings, BreakerState, CircuitBreaker, Policy, PolicySettings,
};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{LONG, in_virtual_time, ms, on_every_runtime};

const NO_STAGES: PolicySettings = PolicySettings {
    deadline: None,
    retry: None,
    budget: None,
    hedge: None,
    breaker: None,
    adaptive_rate: false,
    timeout: None,
};

/// Returns a policy for each stage, with that stage beside `settings`.
fn policies(
    rt: &impl Runtime,
    settings: &PolicySettings,
) -> [(&'static str, Result<Policy<()>, mtaio::ConfigError>); 3] {
    let breaker = CircuitBreaker::builder(rt).build().unwrap();
    let deadline = Policy::builder(rt).deadline(LONG).settings(settings, Always).unwrap();
    let configured = || Policy::builder(rt).settings(settings, Always).unwrap();
    [
        ("deadline", deadline.build()),
        ("breaker", configured().breaker(&breaker).build()),
        ("timeout", configured().timeout(LONG).build()),
    ]
}

async fn a_stage_cannot_also_be_in_the_settings<R: Runtime>(rt: R) {
    let all = PolicySettings::default();
    for (stage, built) in policies(&rt, &all) {
        let error = built.unwrap_err();
        assert_eq!(error.field(), stage);
        assert!(error.to_string().ends_with("nest two policies"), "{error}");
    }

    for (stage, built) in policies(&rt, &NO_STAGES) {
        assert_eq!(built.unwrap().apply(&all).unwrap_err().field(), stage);
    }
}

async fn a_time_limit_works_before_and_after_a_reload<R: Runtime>(rt: R) {
    let [(_, deadline), _, (_, timeout)] = policies(&rt, &NO_STAGES);
    let reloaded = PolicySettings { breaker: Some(BreakerSettings::default()), ..NO_STAGES };

    for policy in [deadline.unwrap(), timeout.unwrap()] {
        for _ in 0..2 {
            let error = policy.run(|_| pending::<Result<(), ()>>()).await.unwrap_err();
            assert_eq!(error.elapsed().unwrap().limit(), LONG);
            policy.apply(&reloaded).unwrap();
        }
        assert_eq!(policy.breaker_stats().unwrap().failures, 1);
    }
}

async fn apply_never_changes_a_shared_breaker<R: Runtime>(rt: R) {
    let shared = CircuitBreaker::builder(&rt).window(3).min_calls(3).open_for(6 * LONG);
    let shared = shared.build().unwrap();
    let plain = Policy::<()>::builder(&rt).breaker(&shared).build().unwrap();
    let beside = Policy::builder(&rt).settings(&NO_STAGES, Always).unwrap().breaker(&shared);
    let beside = beside.build().unwrap();

    let strict = BreakerSettings { min_calls: Some(1), ..Default::default() };
    let strict = PolicySettings { breaker: Some(strict), ..NO_STAGES };
    assert_eq!(plain.apply(&strict).unwrap_err().field(), "settings");
    assert_eq!(beside.apply(&strict).unwrap_err().field(), "breaker");
    beside.apply(&PolicySettings { timeout: Some(LONG), ..NO_STAGES }).unwrap();

    for state in [BreakerState::Closed, BreakerState::Closed, BreakerState::Open] {
        beside.run(async |_| Err::<(), _>(())).await.unwrap_err();
        assert_eq!(shared.state(), state);
    }
    assert_eq!(beside.breaker_stats().unwrap().opened, 1);
}

async fn max_silence_never_changes_a_shared_breaker<R: Runtime>(rt: R) {
    let shared = CircuitBreaker::builder(&rt).window(2).min_calls(2).build().unwrap();
    let plain = Policy::builder(&rt).breaker(&shared);
    let beside = Policy::builder(&rt).settings(&NO_STAGES, Always).unwrap().breaker(&shared);

    for policy in [plain.build().unwrap(), beside.build().unwrap()] {
        assert_eq!(policy.clone().max_silence(ms(10)).unwrap_err().field(), "max_silence");
        for _ in 0..20 {
            let hang = policy.run(|_| pending::<Result<(), ()>>());
            futures::future::select(Box::pin(hang), Box::pin(rt.sleep(ms(8)))).await;
        }
        assert_eq!(shared.stats().failures, 0);
    }
}

on_every_runtime!(
    seeds = 1;
    a_stage_cannot_also_be_in_the_settings,
    apply_never_changes_a_shared_breaker,
);

in_virtual_time!(
    seeds = 5;
    a_time_limit_works_before_and_after_a_reload,
    max_silence_never_changes_a_shared_breaker,
);
