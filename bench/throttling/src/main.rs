//! Compares a policy's `adaptive_rate` with a model of the AWS SDKs' rule, in simulated services.
//!
//! Arguments select the rows whose name contains all of them, such as `mtaio` or `strays`.

mod aws;
mod service;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Duration;
use std::{env, iter, thread};

use mtaio::policy::Policy;
use mtaio::{ConfigError, RetryAfter};
use mtaio_sim::Sim;

use crate::aws::Aws;
use crate::service::{Case, Score, cases, simulate};

/// The quota per second, the share of strays, and the minutes that are measured.
const ROWS: [(f64, f64, u64); 5] =
    [(5.0, 0.0, 10), (40.0, 0.0, 10), (100.0, 0.05, 5), (300.0, 0.0, 10), (2_000.0, 0.0, 10)];

type Simulate = fn(Case, u64) -> Score;

fn main() {
    let filters: Vec<String> = env::args().skip(1).collect();
    let clients: [(&str, Simulate); 2] = [
        ("mtaio", |case, seed| simulate(case, seed, |rt| valid(policy(rt)))),
        ("AWS's rule", |case, seed| simulate(case, seed, |rt| valid(Aws::new(rt)))),
    ];

    println!("| case | on target | median use | lowest use | median 429s | most 429s |");
    println!("| --- | --- | --- | --- | --- | --- |");
    for (client, simulate) in clients {
        for (quota, strays, minutes) in ROWS {
            let name = format!("{client}, {quota}/s{}", if strays > 0.0 { ", strays" } else { "" });
            if filters.iter().all(|filter| name.contains(filter)) {
                let cases = cases(quota, strays, Duration::from_mins(minutes));
                print_row(&name, &simulate_all(&cases, simulate));
            }
        }
    }
}

/// Runs the cases on all cores, and prints each result to standard error.
fn simulate_all(cases: &[Case], simulate: Simulate) -> Vec<Score> {
    let next = AtomicUsize::new(0);
    let (sender, scores) = mpsc::channel();
    let work = |sender: mpsc::Sender<Score>| {
        let indices = iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for index in indices.take_while(|index| *index < cases.len()) {
            let score = simulate(cases[index], index as u64 + 1);
            eprintln!("{:?}: {score:.3?}", cases[index]);
            let _received = sender.send(score);
        }
    };

    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| work(sender.clone()));
        }
    });
    scores.try_iter().collect()
}

fn policy(rt: &Sim) -> Result<Policy<RetryAfter>, ConfigError> {
    Policy::builder(rt).adaptive_rate().build()
}

fn valid<T>(client: Result<T, ConfigError>) -> T {
    client.unwrap_or_else(|error| panic!("{error}"))
}

fn print_row(name: &str, scores: &[Score]) {
    let percentages = |share: fn(&Score) -> f64| {
        let mut all = Vec::from_iter(scores.iter().map(|score| 100.0 * share(score)));
        all.sort_by(f64::total_cmp);
        all
    };
    let used = percentages(|score| score.used);
    let throttled = percentages(|score| score.throttled);

    let count = scores.len();
    let met = scores.iter().filter(|score| score.meets_target()).count();
    println!(
        "| {name} | {met} of {count} | {:.0}% | {:.0}% | {:.1}% | {:.1}% |",
        used[count / 2],
        used[0],
        throttled[count / 2],
        throttled[count - 1],
    );
}
