//! `examples/flights`: the summary is the same on every runtime, and every error of the input is
//! reported.

#![allow(clippy::expect_used, clippy::unwrap_used, unreachable_pub, reason = "these are tests")]

mod csv_formats;
mod dead_letters;
mod errors;
mod harness;
mod january;
mod metrics;
mod outputs;
mod resume;
mod rows;
mod sample;
mod simulated;

use self::csv_formats::{reads_ordinary_forms_alike, refuses_a_table_of_mostly_malformed_rows};
use self::dead_letters::keeps_malformed_rows;
use self::january::sums_up_a_week_although_lookups_fail;
use self::metrics::serves_metrics_while_it_runs;
use self::resume::{goes_on_where_it_was_killed, goes_on_with_a_journal_of_the_first_release};
use self::rows::{
    numbers_lines_whatever_ends_them, reports_airports_with_delays,
    reports_malformed_rows_and_goes_on, reports_malformed_rows_of_the_tables,
    sums_up_more_than_a_chunk, sums_up_no_rows,
};

#[allow(dead_code)] // The example's `main` is called by the tests of the binary alone.
#[path = "../../src/main.rs"]
mod flights;

/// Creates a test for each scenario on each runtime.
macro_rules! on_every_runtime {
    ($($scenario:ident),+ $(,)?) => {
        on_every_runtime!(@ tokio: $($scenario),+);
        on_every_runtime!(@ smol: $($scenario),+);
        on_every_runtime!(@ sim: $($scenario),+);
    };
    (@ $runtime:ident: $($scenario:ident),+) => {
        mod $runtime {
            $(
                #[test]
                fn $scenario() {
                    super::$scenario(stringify!($runtime));
                }
            )+
        }
    };
}

on_every_runtime!(
    sums_up_a_week_although_lookups_fail,
    reports_malformed_rows_and_goes_on,
    numbers_lines_whatever_ends_them,
    sums_up_no_rows,
    sums_up_more_than_a_chunk,
    reports_airports_with_delays,
    goes_on_where_it_was_killed,
    serves_metrics_while_it_runs,
    reports_malformed_rows_of_the_tables,
    keeps_malformed_rows,
    reads_ordinary_forms_alike,
    refuses_a_table_of_mostly_malformed_rows,
    goes_on_with_a_journal_of_the_first_release,
);
