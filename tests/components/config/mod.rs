//! Invalid settings: the builder rejects each one with the setting's name, its value, and the expected
//! range.
//!
//! `cargo test -p mtaio --test api config:: -- --nocapture` shows all messages side by side. A test
//! [compares](complete) the table with the sources, so that no function is left out.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail")]

mod any_number;
mod broker;
mod cache;
mod complete;
mod endpoints;
mod event;
mod lease;
mod limit;
mod monitor;
mod parts;
mod policy;
mod queue;
mod sim;
mod stream;
mod table;
mod time;
mod without_delay;

use mtaio_sim::Sim;
use table::Table;

/// All rejections. Each row is checked when it is added.
fn table() -> Table {
    Sim::run(0, |rt| async move {
        let mut table = Table::default();
        broker::refuse(&rt, &mut table);
        cache::refuse(&rt, &mut table);
        endpoints::refuse(&rt, &mut table);
        event::refuse(&rt, &mut table);
        lease::refuse(&rt, &mut table);
        limit::refuse(&rt, &mut table);
        monitor::refuse(&rt, &mut table);
        parts::refuse(&rt, &mut table);
        policy::refuse(&rt, &mut table);
        queue::refuse(&rt, &mut table);
        stream::refuse(&rt, &mut table);
        time::refuse(&rt, &mut table);
        table
    })
}

#[test]
fn invalid_settings_are_refused_with_name_and_value() {
    let table = table();
    assert!(table.rows().len() > 250, "{} rows", table.rows().len());
    for row in table.rows() {
        println!("{:48} {}", row.of, row.message);
    }
}
