//! Exports the statistics of a broker's source.

use super::collection::Collection;
use super::section::Section;
use super::stats::Stats;
use crate::monitor::alerts::alert::Severity;
use crate::monitor::problems::problem::Problem;
use crate::pipeline::BrokerStats;

const BROKERS: Section = Section::new("Brokers", "mtaio_broker_in_flight").columns(&[
    ("In flight", "mtaio_broker_in_flight"),
    ("Finished", "mtaio_broker_finished_total"),
    ("Retried", "mtaio_broker_retried_total"),
    ("Dead", "mtaio_broker_dead_total"),
    ("Lost", "mtaio_broker_lost_total"),
]);

impl Stats for BrokerStats {
    fn tell(&self, metrics: &mut Collection) {
        metrics.section(&BROKERS, |metrics| {
            let help = "Messages without a final reply.";
            metrics.gauge("mtaio_broker_in_flight", help, &[], self.in_flight as f64);
            for (name, help, value) in [
                (
                    "mtaio_broker_fetched_total",
                    "Messages fetched, including redeliveries.",
                    self.fetched,
                ),
                (
                    "mtaio_broker_finished_total",
                    "Messages processed and acknowledged.",
                    self.finished,
                ),
                (
                    "mtaio_broker_retried_total",
                    "Failed attempts that will be retried.",
                    self.retried,
                ),
                ("mtaio_broker_dead_total", "Messages that became dead letters.", self.dead),
                ("mtaio_broker_released_total", "Messages released unprocessed.", self.released),
                ("mtaio_broker_lost_total", "Messages whose lease or reply was lost.", self.lost),
                ("mtaio_broker_renewals_total", "Lease renewals.", self.renewals),
                ("mtaio_broker_errors_total", "Failed calls to the broker.", self.errors),
            ] {
                metrics.counter(name, help, &[], value);
            }

            for (text, count) in [
                ("dead-letters messages", self.dead),
                ("loses leases or replies, so messages are redelivered", self.lost),
                ("has broker errors", self.errors),
            ] {
                metrics.problem(Problem::counted(Severity::Warning, text, count));
            }
        });
    }
}
