//! A log of calls, and events for the tests.

use std::sync::{Arc, Mutex};

use mtaio::event::Event;

#[derive(Clone, Debug, Default)]
pub struct Journal(Arc<Mutex<Vec<String>>>);

impl Journal {
    pub fn note(&self, what: impl ToString) {
        self.0.lock().unwrap().push(what.to_string());
    }

    /// Takes the entries recorded since the last call.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Number(pub u32);

impl Event for Number {
    const NAME: &'static str = "number";
}

#[derive(Clone, Debug, PartialEq)]
pub struct Text(pub String);

impl Event for Text {
    const NAME: &'static str = "text";
}

/// Panics, as a faulty handler does.
pub fn fails(why: &str) {
    panic!("{why}");
}
