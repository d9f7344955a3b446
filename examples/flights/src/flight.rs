//! A flight, and how it is parsed from a row.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use super::csv::{Cell, InputError, Rows};

/// The data of a flight that the program uses.
#[derive(Clone, Hash)]
pub struct Flight {
    pub carrier: String,
    /// The airport of departure, if known.
    pub origin: Option<String>,
    pub status: Status,
}

#[derive(Clone, Hash)]
pub enum Status {
    /// The flight departed, with this delay in minutes; a negative number is early.
    Departed {
        delay: i32,
        tailnum: Option<String>,
    },
    Cancelled,
}

/// The rows of a file of flights.
pub type Flights = Rows<Flight, 5>;

/// Opens a file of flights.
pub fn open(path: &Path) -> Result<Flights, InputError> {
    let columns = ["carrier", "dep_time", "dep_delay", "tailnum", "origin"];
    Rows::open(path, columns, &["origin"], Flight::parse)
}

impl Flight {
    /// The tail number, if the flight departed and the number is known.
    pub fn tailnum(&self) -> Option<&str> {
        match &self.status {
            Status::Departed { tailnum, .. } => tailnum.as_deref(),
            Status::Cancelled => None,
        }
    }

    /// The delay in minutes, if the flight departed.
    pub const fn delay(&self) -> Option<i32> {
        match self.status {
            Status::Departed { delay, .. } => Some(delay),
            Status::Cancelled => None,
        }
    }

    /// A hash that identifies the flight when a later run reads it again.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }

    fn parse([carrier, dep_time, dep_delay, tailnum, origin]: [Cell; 5]) -> Result<Self, String> {
        let (carrier, origin) = (carrier.key()?, origin.code()?);
        // A flight without a departure time was cancelled.
        let status = match (dep_time.number::<u16>()?, dep_delay.number()?) {
            (None, _) => Status::Cancelled,
            (Some(..=2400), Some(delay)) => Status::Departed { delay, tailnum: tailnum.code()? },
            (Some(_), Some(_)) => return Err(dep_time.refuse("not a time from 0 to 2400")),
            (Some(_), None) => return Err("it departed, but has no `dep_delay`".to_owned()),
        };
        Ok(Self { carrier, origin, status })
    }
}
