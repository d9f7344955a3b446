//! The sweep. To run only some seeds, set `MTAIO_GRAPH_SEEDS` to a list such as `7,100..200`.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::Mutex;
use std::time::Duration;
use std::{env, thread};

use super::accepted::ACCEPTED;
use super::graph::{Fault, Graph};
use super::run::{Outcome, Tally, simulate};
use super::services::Config;

const GRAPHS: u64 = 240;

/// The mean percentage of the unrelated requests that must succeed, without a fan-out.
const MIN_MEAN: f64 = 99.0;
const MIN_MEAN_WITH_DEFAULTS: f64 = 98.0;
const MAX_RECOVERY: Duration = Duration::from_secs(45);

type Results = [(Graph, Outcome)];

#[test]
#[ignore = "slow: `.ci/run graphs` runs it"]
fn all_graphs_contain_their_faults_with_the_page() {
    let results = measure(&seeds(), Config::Page);
    report(Config::Page, &results);
    assert_contained(&results);
}

#[test]
#[ignore = "slow: `.ci/run graphs` runs it"]
fn all_graphs_together_contain_their_faults_with_the_defaults() {
    let results = measure(&Vec::from_iter(0..GRAPHS), Config::Defaults);
    report(Config::Defaults, &results);

    let mean = mean_without_fan_out(&results);
    assert!(mean >= MIN_MEAN_WITH_DEFAULTS, "only {mean:.1}% of the unrelated requests succeeded");
}

#[test]
fn each_fault_meets_each_shape() {
    let graphs = Vec::from_iter((0..GRAPHS).map(Graph::generate));
    let shapes: [fn(&Graph) -> bool; 7] = [
        |graph| graph.hops.len() == 2,
        |graph| graph.hops.len() == 4,
        |graph| graph.hops.iter().any(|hop| hop.instances == 1),
        |graph| graph.hops.iter().any(|hop| hop.instances == 10),
        |graph| graph.hops.iter().any(|hop| hop.is_split),
        |graph| graph.fan_out == 10,
        |graph| graph.posts > 0,
    ];

    for fault in graphs.iter().map(|graph| graph.fault.name()) {
        for (number, has_shape) in shapes.iter().enumerate() {
            let has_both = |graph: &Graph| graph.fault.name() == fault && has_shape(graph);
            assert!(graphs.iter().any(has_both), "expected shape {number} with {fault}");
        }
    }
}

fn seeds() -> Vec<u64> {
    let seeds = env::var("MTAIO_GRAPH_SEEDS").unwrap_or_else(|_| format!("0..{GRAPHS}"));
    let number = |text: &str| text.parse::<u64>().expect("a seed should be a number");
    let range = |item: &str| match item.split_once("..") {
        Some((start, end)) => number(start)..number(end),
        None => number(item)..number(item) + 1,
    };
    seeds.split(',').flat_map(range).collect()
}

/// Runs the graphs on all cores. A graph that doesn't recover quickly runs again, for longer.
fn measure(seeds: &[u64], config: Config) -> Vec<(Graph, Outcome)> {
    let seeds = Mutex::new(seeds.iter());
    let next_graph = || seeds.lock().unwrap().next().copied().map(Graph::generate);
    let measure = |mut graph| {
        let mut outcome = simulate(&graph, config);
        if outcome.afterwards.is_poor() {
            graph.recovery = MAX_RECOVERY;
            outcome = simulate(&graph, config);
        }
        (graph, outcome)
    };

    let mut results: Vec<_> = thread::scope(|scope| {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let work = || Vec::from_iter(std::iter::from_fn(next_graph).map(measure));
        let threads = Vec::from_iter((0..cores).map(|_| scope.spawn(work)));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    results.sort_by_key(|(graph, _)| graph.seed);
    results
}

fn assert_contained(results: &Results) {
    let mut problems = Vec::new();
    let mean = mean_without_fan_out(results);
    if mean < MIN_MEAN {
        problems.push(format!("{mean:.1}% of the unrelated requests succeeded on average"));
    }

    let mut accepted = ACCEPTED.each_ref().map(|_| Vec::new());
    for (graph, outcome) in results {
        let Tally { sent, succeeded } = outcome.unrelated;
        if graph.fault == Fault::None && succeeded < sent {
            problems.push(describe(graph, outcome));
        } else if outcome.unrelated.is_poor() || outcome.afterwards.is_poor() {
            match ACCEPTED.iter().position(|case| (case.applies_to)(graph, outcome)) {
                Some(case) => accepted[case].push(graph.seed),
                None => problems.push(describe(graph, outcome)),
            }
        }
    }

    for (case, seeds) in ACCEPTED.iter().zip(accepted) {
        let summary = format!("{}: seeds {seeds:?}", case.cause);
        println!("{summary}");
        if seeds.len() > case.max_graphs {
            problems.push(format!("{summary}, expected at most {}", case.max_graphs));
        }
    }
    assert!(problems.is_empty(), "faults should not spread:\n{}", problems.join("\n"));
}

fn mean_without_fan_out(results: &Results) -> f64 {
    let counts = |graph: &Graph| graph.fan_out == 1 && !graph.fault.is_healthy();
    mean(results.iter().filter(|(graph, _)| counts(graph)).map(|(_, outcome)| outcome.unrelated))
}

/// Each graph has the same weight, unless it has no such requests.
fn mean(tallies: impl Iterator<Item = Tally>) -> f64 {
    let percents = Vec::from_iter(tallies.filter(|tally| tally.sent > 0).map(Tally::percent));
    percents.iter().sum::<f64>() / percents.len() as f64
}

/// Prints the figures of "Call graphs" in the benchmarks, and those for each kind of fault.
fn report(config: Config, results: &Results) {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for result @ (graph, _) in results {
        groups.entry((graph.fan_out, graph.fault.name())).or_default().push(result);
        if !graph.fault.is_healthy() {
            groups.entry((graph.fan_out, "ANY FAULT")).or_default().push(result);
        }
    }

    let mut text = format!("{config:?}\n");
    text += "fan-out fault               graphs unrelated below 90% dependent slow to recover unrecovered\n";
    for ((fan_out, fault), group) in groups {
        let outcomes = || group.iter().map(|(_, outcome)| outcome);
        text += &format!(
            "{fan_out:7} {fault:19} {:6} {:8.2}% {:9} {:8.1}% {:15} {:11}\n",
            group.len(),
            mean(outcomes().map(|outcome| outcome.unrelated)),
            outcomes().filter(|outcome| outcome.unrelated.is_poor()).count(),
            mean(outcomes().map(|outcome| outcome.dependent)),
            group.iter().filter(|(graph, _)| graph.recovery == MAX_RECOVERY).count(),
            outcomes().filter(|outcome| outcome.afterwards.is_poor()).count(),
        );
    }
    println!("{text}");
}

fn describe(graph: &Graph, outcome: &Outcome) -> String {
    format!("{} unrelated, {} afterwards: {graph:?}", outcome.unrelated, outcome.afterwards)
}
