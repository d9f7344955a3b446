//! Prints the results as rows of `bench/jobs.md`.

use mtaio_bench::measure::{Number, median, print_header};

use crate::kinds::Via;
use crate::trial::{Load, Sample, Trial};

pub(crate) fn header(load: Load, queues: &[&str]) {
    let first: &[&str] =
        if load == Load::Backlog { &["jobs", "workers", "measure"] } else { &["measure"] };
    print_header(&[first, queues].concat());
}

/// `columns` has the samples of each queue. Those that `trial` doesn't apply to have none.
pub(crate) fn rows(trial: Trial, columns: &[Vec<Sample>]) {
    let row = |label: &str, cell: &dyn Fn(&[Sample]) -> Option<String>| {
        let cells = columns.iter().map(|samples| cell(samples).map(|text| text + " "));
        println!(
            "| {label} | {}|",
            Vec::from_iter(cells.map(Option::unwrap_or_default)).join("| ")
        );
    };
    let medians = |label: &str, value: fn(&Sample) -> f64| {
        row(label, &|samples| {
            let values = Vec::from_iter(samples.iter().map(value));
            values.iter().any(|value| *value > 0.0).then(|| Number(median(values)).to_string())
        });
    };
    let cpu_per_job = |sample: &Sample| sample.cpu_millis / sample.jobs;

    match trial.load {
        Load::Idle => {
            medians("CPU per second while idle, ms", |sample| sample.cpu_millis / sample.seconds);
        }
        Load::Backlog => {
            let jobs = match trial {
                Trial { is_keyed: true, .. } => "empty, with keys and groups".to_owned(),
                Trial { job_millis: 0, .. } => "empty".to_owned(),
                Trial { job_millis, .. } => format!("{job_millis} ms"),
            };
            let label = format!("{jobs} | {} | jobs per second", trial.workers);
            medians(&label, |sample| sample.jobs / sample.seconds);
            medians("| | CPU per job, ms", cpu_per_job);
            medians("| | takes per job", |sample| sample.takes / sample.jobs);
        }
        Load::Steady => {
            let Trial { instances, kinds, .. } = trial;
            let fleet = format!("{instances} instances and {kinds} kinds");
            medians(&format!("CPU per job with {fleet}, ms"), cpu_per_job);
            row("first column ÷ this, and the range of the rounds", &|samples| {
                cpu_ratio(&columns[0], samples)
            });
            for (label, via) in [
                ("pickup after `push`, ms: median; 95th percentile", Via::Push),
                ("after committing `push_in`", Via::Transaction),
                ("after `mtaio.push`", Via::Sql),
            ] {
                row(label, &|samples| pickup(samples, via));
            }
        }
    }
}

/// Compares the CPU time of two queues round by round.
fn cpu_ratio(first: &[Sample], other: &[Sample]) -> Option<String> {
    let rounds = first.iter().zip(other);
    let ratios = Vec::from_iter(rounds.map(|(first, other)| first.cpu_millis / other.cpu_millis));
    let low = ratios.iter().copied().reduce(f64::min)?;
    let high = ratios.iter().copied().reduce(f64::max)?;
    // The first column's own cell stays empty.
    (!std::ptr::eq(first, other)).then(|| format!("{:.2} ({low:.2} to {high:.2})", median(ratios)))
}

fn pickup(samples: &[Sample], wanted: Via) -> Option<String> {
    let pickups = samples.iter().flat_map(|sample| &sample.pickups);
    let mut millis =
        Vec::from_iter(pickups.filter(|(via, _)| *via == wanted).map(|(_, millis)| *millis));
    if millis.is_empty() {
        return None;
    }

    millis.sort_by(f64::total_cmp);
    let percentile = |percent: usize| millis[(millis.len() * percent).div_ceil(100) - 1];
    Some(format!("{:.1}; {:.1}", percentile(50), percentile(95)))
}
