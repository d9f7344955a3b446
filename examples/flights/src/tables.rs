//! The tables for the lookups: aircraft by tail number, and airlines by carrier.

use std::collections::BTreeMap;
use std::path::Path;

use super::csv::{InputError, Malformed, Rows};

/// The data of an aircraft that the summary uses.
#[derive(Clone)]
pub struct Aircraft {
    pub seats: u32,
}

pub struct Tables {
    aircraft: BTreeMap<String, Aircraft>,
    airlines: BTreeMap<String, String>,
}

impl Tables {
    /// Reads both tables. Malformed rows are passed to `reject` and left out.
    pub fn load(
        planes: &Path,
        airlines: &Path,
        mut reject: impl FnMut(Malformed),
    ) -> Result<Self, InputError> {
        let aircraft = Rows::open(planes, ["tailnum", "seats"], &[], |[tailnum, seats]| {
            let seats = seats.number()?.ok_or("`seats` is missing")?;
            Ok((tailnum.key()?, Aircraft { seats }))
        })?;
        let airlines = Rows::open(airlines, ["carrier", "name"], &[], |[carrier, name]| {
            Ok((carrier.key()?, name.text()?.unwrap_or_default().to_owned()))
        })?;
        Ok(Self { aircraft: index(aircraft, &mut reject)?, airlines: index(airlines, reject)? })
    }

    /// The aircraft with this tail number, if it is known.
    pub fn aircraft(&self, tailnum: &str) -> Option<Aircraft> {
        self.aircraft.get(tailnum).cloned()
    }

    /// The name of the airline with this code, if it is known.
    pub fn airline(&self, carrier: &str) -> Option<String> {
        self.airlines.get(carrier).cloned()
    }
}

const CHUNK: usize = 1_000;

/// Indexes a table by its key. If several rows have the same key, the first one wins.
fn index<T>(
    mut rows: Rows<(String, T), 2>,
    mut reject: impl FnMut(Malformed),
) -> Result<BTreeMap<String, T>, InputError> {
    let (mut table, mut well_formed, mut malformed) = (BTreeMap::new(), 0, 0);
    let mut first = None;
    while let Some(chunk) = rows.read_chunk(CHUNK)? {
        for (_, row) in chunk {
            match row {
                Ok((key, value)) => {
                    well_formed += 1;
                    table.entry(key).or_insert(value);
                }
                Err(row) => {
                    malformed += 1;
                    first.get_or_insert_with(|| row.to_string());
                    reject(row);
                }
            }
        }
    }
    InputError::check(well_formed, malformed, first)?;
    Ok(table)
}
