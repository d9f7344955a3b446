//! Helpers that the benchmark programs share.

use std::process::Command;
use std::{fmt, fs};

use rustix::time::{ClockId, clock_gettime};

/// The CPU time used by all threads of this process.
pub fn cpu_nanos() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 * 1e9 + time.tv_nsec as f64
}

pub fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}

/// The machine and compiler that produced the figures.
pub fn machine() -> String {
    let processor = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = processor.lines().find_map(|line| line.strip_prefix("model name"));
    let model =
        model.map_or("unknown processor", |model| model.trim_start_matches([' ', '\t', ':']));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let rustc = Command::new("rustc").arg("--version").output();
    let rustc = rustc.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    format!("{cores} cores of {model}, {}", rustc.unwrap_or_default())
}

/// Starts a table in Markdown.
pub fn print_header(columns: &[&str]) {
    println!("| {} |\n|{}", columns.join(" | "), " --- |".repeat(columns.len()));
}

/// Displays a figure without false precision: 0.0042, 0.42, 4.20, 42.0, 420 or 42,000.
pub struct Number(pub f64);

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if (1e3..999_500.0).contains(&self.0) {
            let step = 10_f64.powf(self.0.log10().floor() - 2.0);
            let rounded = ((self.0 / step).round() * step) as u64;
            return write!(f, "{},{:03}", rounded / 1_000, rounded % 1_000);
        }

        let decimals = [100.0, 10.0, 0.1, 0.01].into_iter().filter(|limit| self.0 < *limit).count();
        write!(f, "{:.decimals$}", self.0)
    }
}
