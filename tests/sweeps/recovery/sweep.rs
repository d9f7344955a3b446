//! The sweep. To run only some seeds, set `MTAIO_RECOVERY_SEEDS` to a list such as `7,100..200`.

use std::num::NonZero;
use std::sync::Mutex;
use std::{env, thread};

use super::accepted::ACCEPTED;
use super::goodput::{Recovery, TARGET};
use super::plan::{Client, Disturbance, Front, Limit, Plan};

const SERVICES: u64 = 1_000;

#[test]
#[ignore = "slow: `.ci/run recovery` runs it"]
fn a_thousand_services_recover() {
    let seeds = env::var("MTAIO_RECOVERY_SEEDS").unwrap_or_else(|_| format!("0..{SERVICES}"));
    let number = |text: &str| text.parse::<u64>().expect("a seed should be a number");
    let range = |item: &str| match item.split_once("..") {
        Some((start, end)) => number(start)..number(end),
        None => number(item)..number(item) + 1,
    };
    assert_recover(&Vec::from_iter(seeds.split(',').flat_map(range)));
}

#[test]
fn each_component_meets_each_disturbance() {
    type Condition = (&'static str, fn(&Plan) -> bool);
    macro_rules! conditions {
        ($($field:ident: $pattern:pat),* $(,)?) => {
            [$((stringify!($field: $pattern), |plan| matches!(plan.$field, $pattern))),*]
        };
    }

    let components: &[Condition] = &conditions![
        front: Front::Direct,
        front: Front::Shedding,
        front: Front::Cache(_),
        front: Front::Batcher,
        front: Front::Executor,
        front: Front::Pipeline,
        front: Front::Jobs,
        client: Client::Policy,
        client: Client::Layer,
        client: Client::Endpoints(_),
        client: Client::Upstreams(_),
        instances: 4,
        limit: Limit::Concurrency,
        limit: Limit::AdaptiveConcurrency,
        limit: Limit::SharedConcurrency,
        limit: Limit::Rate,
        limit: Limit::AdaptiveRate(_),
        limit: Limit::SharedRate,
    ];
    let disturbances: &[Condition] = &conditions![
        disturbance: Disturbance::Outage,
        disturbance: Disturbance::Hang { .. },
        disturbance: Disturbance::Slowdown { .. },
        disturbance: Disturbance::Spike { .. },
        disturbance: Disturbance::Throttling { .. },
        disturbance: Disturbance::Stall,
    ];

    let plans = Vec::from_iter((0..SERVICES).map(Plan::generate));
    for (component, has_component) in components {
        for (disturbance, has_disturbance) in disturbances {
            let has_both = |plan| has_component(plan) && has_disturbance(plan);
            assert!(plans.iter().any(has_both), "expected {component} with {disturbance}");
        }
    }
    assert!(plans.iter().any(|plan| plan.disturbance == Disturbance::EmptiedCache));
}

fn assert_recover(seeds: &[u64]) {
    let mut slow = ACCEPTED.each_ref().map(|_| Vec::new());
    let mut problems = Vec::new();
    let results = measure(seeds);
    for (plan, recovery) in results.iter().filter(|(_, recovery)| is_slow(recovery)) {
        let case = ACCEPTED.iter().position(|case| (case.applies_to)(plan));
        match case.filter(|case| ACCEPTED[*case].allows(recovery.seconds)) {
            Some(case) => slow[case].push(recovery.seconds),
            None => problems.push(describe(plan, recovery)),
        }
    }

    let quick = results.iter().filter(|(_, recovery)| !is_slow(recovery)).count();
    let weak = results.iter().filter(|(_, recovery)| recovery.has_weak_twin).count();
    println!("{quick} of {} recovered within {TARGET} s; {weak} had a weak twin", seeds.len());
    for (case, seconds) in ACCEPTED.iter().zip(slow) {
        let summary = format!("{}: {} took {seconds:?} s", case.cause, seconds.len());
        println!("{summary}");
        if seconds.len() > case.max_services {
            problems.push(format!("{summary}, expected at most {}", case.max_services));
        }
    }
    assert!(problems.is_empty(), "services should recover:\n{}", problems.join("\n"));
}

/// Runs the services on all cores, and prints the slow ones as it goes.
fn measure(seeds: &[u64]) -> Vec<(Plan, Recovery)> {
    let seeds = Mutex::new(seeds.iter());
    let next_plan = || seeds.lock().unwrap().next().copied().map(Plan::generate);
    let measure = |plan| {
        let recovery = Recovery::of(&plan);
        if is_slow(&recovery) {
            println!("{}", describe(&plan, &recovery));
        }
        (plan, recovery)
    };

    thread::scope(|scope| {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let work = || Vec::from_iter(std::iter::from_fn(next_plan).map(measure));
        let threads = Vec::from_iter((0..cores).map(|_| scope.spawn(work)));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

fn is_slow(recovery: &Recovery) -> bool {
    recovery.seconds.is_none_or(|seconds| seconds > TARGET)
}

fn describe(plan: &Plan, recovery: &Recovery) -> String {
    match recovery.seconds {
        Some(seconds) => format!("{seconds} s: {plan:?}"),
        None => format!("no recovery: {plan:?}"),
    }
}
