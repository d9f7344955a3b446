//! Alerts for airports with late departures, based on a sliding window of recent departures.

use std::collections::{BTreeMap, VecDeque};

/// The number of departures in a window.
const WINDOW: usize = 50;

/// A mean delay above this many minutes raises an alert.
const LATE: i64 = 60;

/// The most recent departures from each airport.
#[derive(Default)]
pub struct Airports {
    windows: BTreeMap<String, Window>,
    departures: u64,
}

#[derive(Default)]
struct Window {
    delays: VecDeque<i32>,
    sum: i64,
    is_late: bool,
}

/// An airport's mean delay rose above the limit. It must fall below the limit before it alerts
/// again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    pub airport: String,
    /// The number of the departure, counted over all airports.
    pub departure: u64,
    /// The sum of the delays in the window.
    sum: i64,
}

impl Airports {
    /// Adds a departure, if its airport is known.
    pub fn departed(&mut self, airport: Option<&str>, delay: i32) -> Option<Alert> {
        let airport = airport?;
        self.departures += 1;
        if !self.windows.contains_key(airport) {
            self.windows.insert(airport.to_owned(), Window::default());
        }
        let sum = self.windows.get_mut(airport)?.push(delay)?;
        Some(Alert { airport: airport.to_owned(), departure: self.departures, sum })
    }
}

impl Window {
    /// Returns the window's sum if it has just risen above the limit.
    fn push(&mut self, delay: i32) -> Option<i64> {
        if self.delays.len() == WINDOW {
            self.sum -= self.delays.pop_front().map_or(0, i64::from);
        }
        self.delays.push_back(delay);
        self.sum += i64::from(delay);
        let was_late = self.is_late;
        // An incomplete window raises no alert.
        self.is_late = self.delays.len() == WINDOW && self.sum > LATE * WINDOW as i64;
        (self.is_late && !was_late).then_some(self.sum)
    }
}

impl Alert {
    /// In minutes.
    pub fn mean(&self) -> f64 {
        self.sum as f64 / WINDOW as f64
    }
}
