//! Stands in for `mtaio::limit`, so that the library's files compile here unchanged.

#[allow(dead_code, unused_imports, reason = "the corpus has no settings file and no log")]
#[path = "../../../../src/limit/adaptive_concurrency/controller/mod.rs"]
mod controller;
#[allow(dead_code, reason = "the corpus has no ambient deadline")]
#[path = "../../../../src/limit/margin.rs"]
mod margin;

mod limiter {
    #[derive(Clone, Copy, PartialEq)]
    #[allow(dead_code, reason = "the corpus ignores no call")]
    pub(super) enum Outcome {
        Success,
        Overload,
        Ignore,
    }
}

mod settings {
    #[derive(Clone, Copy)]
    pub(crate) struct AdaptiveConcurrencySettings {
        pub(super) min: u32,
        pub(super) max: u32,
        pub(super) start: u32,
        pub(super) tolerance: f64,
    }
}

use std::time::Duration;

use self::controller::{Controller, Load};
use self::limiter::Outcome;
use self::margin::{Margin, Waited};
use self::settings::AdaptiveConcurrencySettings as Settings;
use crate::{Instant, Result};

/// The defaults of `Adaptation::new`.
const DEFAULTS: Settings = Settings { min: 1, max: 1_000, start: 20, tolerance: 1.2 };

/// The limit that each client of a service has.
#[derive(Clone, Copy)]
pub(crate) enum Limit {
    Fixed(u32),
    Adaptive(Settings),
}

impl Limit {
    /// Parses `none`, `fixed=N`, `default`, or a list such as `start=1,range=5..=100`.
    pub(crate) fn parse(text: &str, clients: usize) -> Result<Self> {
        let mut settings = DEFAULTS;
        for option in text.split(',') {
            match option.split_once('=').unwrap_or((option, "")) {
                ("none", "") if option == text => return Ok(Self::Fixed(u32::MAX)),
                ("fixed", limit) if option == text => return Ok(Self::Fixed(limit.parse()?)),
                ("default", "") => {}
                ("start", "divided") => settings.start = (DEFAULTS.start / clients as u32).max(1),
                ("start", start) => settings.start = start.parse()?,
                ("tolerance", tolerance) => settings.tolerance = tolerance.parse()?,
                ("range", range) => (settings.min, settings.max) = parse_range(range)?,
                _ => {
                    return Err(format!("got the limit `{text}`, expected one of README.md").into());
                }
            }
        }
        Ok(Self::Adaptive(settings))
    }
}

fn parse_range(text: &str) -> Result<(u32, u32)> {
    let ends = text.split_once("..=");
    let ends = ends.and_then(|(min, max)| min.parse().ok().zip(max.parse().ok()));
    let ends = ends.filter(|(min, max)| (1..=*max).contains(min));
    Ok(ends.ok_or(format!("got the range `{text}`, expected MIN..=MAX with 1 <= MIN <= MAX"))?)
}

/// One client's limiter, without its wait queue.
pub(crate) struct Limiter {
    controller: Option<Controller>,
    margin: Margin,
    limit: u32,
    in_use: u32,
}

/// The admission of a call that has waited under a deadline.
#[derive(Clone, Copy)]
pub(crate) struct Admission(Waited);

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Ending {
    Success,
    /// The call was rejected, or has timed out.
    Overload,
    /// Its deadline has passed.
    CutOff,
}

impl Limiter {
    pub(crate) fn new(limit: Limit, now: Instant) -> Self {
        let (limit, controller) = match limit {
            Limit::Fixed(limit) => (limit, None),
            Limit::Adaptive(settings) => {
                let controller = Controller::new(settings, now);
                (controller.limit(), Some(controller))
            }
        };
        Self { controller, margin: Margin::default(), limit, in_use: 0 }
    }

    pub(crate) fn limit(&self) -> u32 {
        self.limit
    }

    pub(crate) fn has_room(&self) -> bool {
        self.in_use < self.limit
    }

    pub(crate) fn acquire(&mut self) {
        self.in_use += 1;
    }

    /// Applies the rule for late calls to a waiter. `last` is the deadline of the newest waiter.
    pub(crate) fn admit(
        &self,
        now: Instant,
        waited: Duration,
        left: Duration,
        last: Option<Instant>,
    ) -> Option<Admission> {
        self.margin.admit(now, waited, left, last).map(Admission)
    }

    /// Reports the end of a call to the rule for late calls.
    pub(crate) fn record_waited(&mut self, call: Admission, now: Instant, ending: Ending) {
        self.margin.record(call.0, now, ending == Ending::CutOff);
    }

    /// Does what `AdaptiveConcurrency::complete` or the drop of a permit does.
    pub(crate) fn release(
        &mut self,
        begun: Instant,
        now: Instant,
        ending: Ending,
        admission: Option<Admission>,
    ) {
        let load = Load { in_use: self.in_use.into(), weight: 1 };
        self.in_use -= 1;

        let Some(controller) = &mut self.controller else { return };
        match ending {
            Ending::Success => controller.record(begun, now, Outcome::Success, load),
            Ending::Overload => controller.record(begun, now, Outcome::Overload, load),
            Ending::CutOff => {
                let was_late = admission.is_some_and(|call| call.0.is_late);
                controller.record_abandoned(begun, now, true, was_late);
            }
        }
        self.limit = controller.limit();
    }
}
