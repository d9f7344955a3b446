//! The flights as JSON Lines, for other programs and for resuming an earlier run.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::failure::Failure;
use super::flight::{Flight, Status};
use super::json_lines::JsonLines;
use super::pipeline::Enriched;
use super::summary::Summary;
use super::tables::Aircraft;

/// A file with a line for each flight.
pub struct Journal {
    lines: JsonLines,
    written: Written,
}

/// The output of an earlier run: its summary, and the fingerprint of each flight. The lines are not
/// kept in memory.
#[derive(Default)]
pub struct Written {
    /// Keyed by row number.
    pub fingerprints: BTreeMap<u64, u64>,
    pub summary: Summary,
}

/// A line of the file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    /// The number of the row, from 1. Malformed rows count.
    row: u64,
    carrier: Cow<'a, str>,
    airline: Option<Cow<'a, str>>,
    origin: Option<Cow<'a, str>>,
    /// `null` if the flight was cancelled.
    dep_delay: Option<i32>,
    tailnum: Option<Cow<'a, str>>,
    seats: Option<u32>,
}

impl Journal {
    /// Creates the file, or replaces it.
    pub fn create(path: &Path) -> Result<Self, Failure> {
        Ok(Self { lines: JsonLines::create(path)?, written: Written::default() })
    }

    /// Opens the file of an earlier run to append to it, and sums up its flights.
    pub fn resume(path: &Path) -> Result<Self, Failure> {
        let mut written = Written::default();
        let lines = JsonLines::resume(path, |line: Line| {
            let flight = Enriched::from(line);
            let (row, fingerprint) = (flight.row, flight.flight.fingerprint());
            if written.fingerprints.insert(row, fingerprint).is_some() {
                return Err(format!("row {row} is there twice"));
            }
            written.summary.add(flight);
            Ok(())
        })?;
        Ok(Self { lines, written })
    }

    pub fn take_written(&mut self) -> Written {
        std::mem::take(&mut self.written)
    }

    /// Writes the flights in a batch that are not in the file yet. Blocks.
    pub fn write(&mut self, batch: &[Enriched]) -> Result<(), Failure> {
        let new = batch.iter().filter(|enriched| !enriched.is_written);
        self.lines.write(new.map(Line::of))
    }
}

impl<'a> Line<'a> {
    fn of(Enriched { row, flight, airline, aircraft, .. }: &'a Enriched) -> Self {
        Self {
            row: *row,
            carrier: Cow::Borrowed(&flight.carrier),
            airline: airline.as_deref().map(Cow::Borrowed),
            origin: flight.origin.as_deref().map(Cow::Borrowed),
            dep_delay: flight.delay(),
            tailnum: flight.tailnum().map(Cow::Borrowed),
            seats: aircraft.as_ref().map(|aircraft| aircraft.seats),
        }
    }
}

impl From<Line<'_>> for Enriched {
    fn from(line: Line) -> Self {
        let status = match line.dep_delay {
            Some(delay) => Status::Departed { delay, tailnum: line.tailnum.map(Cow::into_owned) },
            None => Status::Cancelled,
        };
        let (carrier, origin) = (line.carrier.into_owned(), line.origin.map(Cow::into_owned));
        Self {
            row: line.row,
            flight: Arc::new(Flight { carrier, origin, status }),
            airline: line.airline.map(Cow::into_owned),
            aircraft: line.seats.map(|seats| Aircraft { seats }),
            is_written: true,
        }
    }
}
