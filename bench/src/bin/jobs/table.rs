//! The rows of the result table.

use std::fmt;

use crate::measure::median;

pub(crate) const HEADER: &str = "\
| benchmark | measured | result | compared with | ratio | range | target | met |
| --- | --- | --- | --- | --- | --- | --- | --- |";

/// Applies to the ratio, or to the result if there is nothing to compare it with.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    AtMost(f64),
    AtLeast(f64),
}

pub(crate) struct Row {
    measured: String,
    /// One for each round.
    samples: Vec<f64>,
    other: Option<(String, Vec<f64>)>,
    target: Option<Target>,
}

impl Row {
    pub(crate) fn new(measured: impl Into<String>, samples: Vec<f64>) -> Self {
        Self { measured: measured.into(), samples, other: None, target: None }
    }

    pub(crate) fn against(mut self, name: impl Into<String>, samples: Vec<f64>) -> Self {
        self.other = Some((name.into(), samples));
        self
    }

    pub(crate) const fn target(mut self, target: Target) -> Self {
        self.target = Some(target);
        self
    }

    /// Returns, for each round, the figure that the target applies to.
    fn figures(&self) -> Vec<f64> {
        match &self.other {
            Some((_, other)) => self.samples.iter().zip(other).map(|(a, b)| a / b).collect(),
            None => self.samples.clone(),
        }
    }

    pub(crate) fn is_met(&self) -> Option<bool> {
        let figure = median(self.figures());
        self.target.map(|target| match target {
            Target::AtMost(limit) => figure <= limit,
            Target::AtLeast(limit) => figure >= limit,
        })
    }
}

/// All columns but the first.
impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let middle = |samples: &[f64]| Number(median(samples.to_vec()));
        let figures = self.figures();
        write!(f, "| {} | {} |", self.measured, middle(&self.samples))?;
        match &self.other {
            Some((name, other)) => {
                write!(f, " {name}: {} | {} |", middle(other), middle(&figures))?;
            }
            None => f.write_str(" | |")?,
        }
        let min = figures.iter().copied().fold(f64::INFINITY, f64::min);
        let max = figures.iter().copied().fold(0.0, f64::max);
        write!(f, " {} to {} |", Number(min), Number(max))?;
        match self.target {
            Some(Target::AtMost(limit)) => write!(f, " ≤ {limit} |")?,
            Some(Target::AtLeast(limit)) => write!(f, " ≥ {limit} |")?,
            None => f.write_str(" |")?,
        }
        f.write_str(
            self.is_met().map_or(" |", |is_met| if is_met { " yes |" } else { " **no** |" }),
        )
    }
}

/// Returns the smallest sample that at least `percent` of the samples don't exceed.
pub(crate) fn percentile(mut samples: Vec<f64>, percent: usize) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[(samples.len() * percent).div_ceil(100) - 1]
}

struct Number(f64);

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimals = usize::from(self.0 < 100.0) + usize::from(self.0 < 10.0);
        write!(f, "{:.decimals$}", self.0)
    }
}
