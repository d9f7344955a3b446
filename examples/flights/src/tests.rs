use std::assert_matches;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use mtaio_sim::Sim;

use super::console::{Console, Message};
use super::csv::{Cell, Malformed, Rows};
use super::failure::Failure;
use super::faults::Faults;
use super::lookups::Lookups;
use super::pipeline::{Desk, Outputs, work};
use super::tables::Tables;

/// Otherwise the summary would look complete while missing the rest of the file.
#[test]
fn a_chunk_that_is_not_read_ends_the_run() {
    let columns = ["carrier", "dep_time", "dep_delay", "tailnum", "origin"];
    let panics = |_: [Cell; 5]| panic!("on purpose");
    let flights = Rows::open(&data("flights-2013-01.csv"), columns, &[], panics).unwrap();
    let outcome = Sim::run(0, |rt| async move {
        let lookups = Lookups::new(&rt, tables(), Faults::new(0.0, 0))?;
        work(&rt, flights, &Desk::new(lookups), Outputs::default(), &mut |_| {}).await
    });
    assert_matches!(outcome, Err(Failure::Reading(_)));
}

#[test]
fn hits_and_known_misses_are_not_looked_up_again() {
    Sim::run(0, |rt| async move {
        let lookups = Lookups::new(&rt, tables(), Faults::new(0.0, 0)).unwrap();
        for _ in 0..2 {
            let twice = ["N14228", "unknown", "N14228", "unknown"];
            let found = join_all(twice.map(|tailnum| lookups.aircraft(tailnum))).await;
            let seats = found.into_iter().map(|found| found.unwrap().map(|it| it.seats));
            assert_eq!(seats.collect::<Vec<_>>(), [Some(149), None, Some(149), None]);
            assert_eq!(lookups.aircraft_loads(), 2);
        }
    });
}

/// The progress bar is redrawn repeatedly, and makes room for permanent messages.
#[test]
fn a_terminal_shows_a_progress_bar() {
    let row = Malformed {
        path: "flights.csv".into(),
        line: 2,
        reason: "invalid row".to_owned(),
        text: String::new(),
    };
    let message = |has_bar| {
        let mut stderr = Vec::new();
        let mut console = Console::new(&mut stderr, has_bar);
        console.notify(Message::Read { rows: 1_000, part: 0.25 });
        console.notify(Message::Malformed(&row));
        console.notify(Message::Read { rows: 4_000, part: 1.0 });
        console.erase();
        String::from_utf8(stderr).unwrap()
    };
    let erase = "\r\x1b[2K";
    let (quarter, whole) = (["#".repeat(10), "-".repeat(30)].concat(), "#".repeat(40));
    let malformed = "flights.csv: line 2: invalid row\n";
    let bars =
        format!("{erase}[{quarter}] 1000 rows{erase}{malformed}{erase}[{whole}] 4000 rows{erase}");
    assert_eq!(message(true), bars);
    assert_eq!(message(false), malformed);
}

fn tables() -> Tables {
    Tables::load(&data("planes.csv"), &data("airlines.csv"), |_| {}).unwrap()
}

fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../data").join(name)
}
