//! The rows of the result table.

use std::fmt;

use mtaio_bench::measure::{Number, median};

pub(crate) const COLUMNS: [&str; 6] =
    ["benchmark", "measure", "result", "compared with", "ratio", "range"];

pub(crate) struct Row {
    measure: String,
    /// One for each round.
    samples: Vec<f64>,
    other: Option<(String, Vec<f64>)>,
}

impl Row {
    pub(crate) fn new(measure: impl Into<String>, samples: Vec<f64>) -> Self {
        Self { measure: measure.into(), samples, other: None }
    }

    pub(crate) fn against(mut self, name: impl Into<String>, samples: Vec<f64>) -> Self {
        self.other = Some((name.into(), samples));
        self
    }
}

/// All columns but the first. The range is the ratio's, or the result's if there is no ratio.
impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let middle = |samples: &[f64]| Number(median(samples.to_vec()));
        write!(f, "| {} | {} |", self.measure, middle(&self.samples))?;
        let figures = match &self.other {
            Some((name, other)) => {
                let ratios = Vec::from_iter(self.samples.iter().zip(other).map(|(a, b)| a / b));
                write!(f, " {name}: {} | {} |", middle(other), middle(&ratios))?;
                ratios
            }
            None => {
                f.write_str(" | |")?;
                self.samples.clone()
            }
        };

        let min = figures.iter().copied().fold(f64::INFINITY, f64::min);
        let max = figures.iter().copied().fold(0.0, f64::max);
        write!(f, " {} to {} |", Number(min), Number(max))
    }
}
