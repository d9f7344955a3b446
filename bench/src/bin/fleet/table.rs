//! Prints the results in Markdown.

use crate::kinds::Via;
use crate::measure::median;
use crate::trial::{Load, Sample};

/// Each round has one sample per name.
pub(crate) fn print(load: Load, names: &[String], rounds: &[Vec<Sample>]) {
    println!("| measure | {} |\n|{}", names.join(" | "), " --- |".repeat(names.len() + 1));
    let row = |measure: &str, cell: &dyn Fn(Vec<&Sample>) -> String| {
        let cells = (0..names.len()).map(|i| cell(rounds.iter().map(|round| &round[i]).collect()));
        println!("| {measure} | {} |", Vec::from_iter(cells).join(" | "));
    };
    let medians = |measure: &str, digits: usize, value: fn(&Sample) -> f64| {
        row(measure, &|samples| {
            format!("{:.digits$}", median(samples.into_iter().map(value).collect()))
        });
    };

    if load == Load::Idle {
        return medians("server CPU per second, ms", 1, |sample| {
            sample.cpu_millis / sample.seconds
        });
    }
    medians("server CPU per job, ms", 2, |sample| sample.cpu_millis / sample.jobs);
    if load == Load::Backlog {
        return medians("jobs per second", 0, |sample| sample.jobs / sample.seconds);
    }
    for (name, via) in
        [("push", Via::Push), ("push_in", Via::Transaction), ("mtaio.push", Via::Sql)]
    {
        row(&format!("pickup after `{name}`, ms: median; p99"), &|samples| pickup(&samples, via));
    }
}

fn pickup(samples: &[&Sample], wanted: Via) -> String {
    let pickups = samples.iter().flat_map(|sample| &sample.pickups);
    let mut millis =
        Vec::from_iter(pickups.filter(|(via, _)| *via == wanted).map(|(_, millis)| *millis));
    if millis.is_empty() {
        return String::new();
    }

    millis.sort_by(f64::total_cmp);
    let percentile = |percent: usize| millis[(millis.len() * percent).div_ceil(100) - 1];
    format!("{:.1}; {:.0}", percentile(50), percentile(99))
}
