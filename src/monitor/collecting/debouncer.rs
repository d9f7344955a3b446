//! The metrics of a debouncer.

use super::collection::Collection;
use super::section::Section;
use super::stats::Stats;
use crate::batch::DebouncerStats;
use crate::monitor::alerts::alert::Severity;
use crate::monitor::problems::problem::Problem;

const DEBOUNCERS: Section = Section::new("Debouncers", "mtaio_debouncer_unsaved").columns(&[
    ("Unsaved", "mtaio_debouncer_unsaved"),
    ("Puts", "mtaio_debouncer_puts_total"),
    ("Calls", "mtaio_debouncer_calls_total"),
    ("Failed", "mtaio_debouncer_failed_total"),
    ("Rejected", "mtaio_debouncer_rejected_total"),
]);

impl Stats for DebouncerStats {
    fn tell(&self, metrics: &mut Collection) {
        metrics.section(&DEBOUNCERS, |metrics| {
            let help = "Keys whose newest value isn't saved.";
            metrics.gauge("mtaio_debouncer_unsaved", help, &[], self.unsaved as f64);
            let age = self.oldest_call.as_secs_f64();
            let help = "Age of the oldest running call.";
            metrics.gauge("mtaio_debouncer_oldest_call_seconds", help, &[], age);
            for (name, help, count) in [
                ("mtaio_debouncer_puts_total", "Puts, including rejected ones.", self.puts),
                ("mtaio_debouncer_rejected_total", "Puts that were rejected.", self.rejected),
                ("mtaio_debouncer_calls_total", "Calls, including retries.", self.calls),
                ("mtaio_debouncer_failed_total", "Calls that failed or panicked.", self.failed),
                ("mtaio_debouncer_gave_up_total", "Calls that failed permanently.", self.gave_up),
            ] {
                metrics.counter(name, help, &[], count);
            }
            metrics.problem(Problem::counted(Severity::Critical, "rejects values", self.rejected));
            metrics.problem(Problem::counted(Severity::Warning, "fails to save", self.failed));
        });
    }
}
