//! The service that programs call. Its latency and faults are choices.

use std::fmt::{self, Debug, Display};
use std::future::pending;
use std::panic::resume_unwind;
use std::time::Duration;

use mtaio::{GiveUp, RetryAfter, Retryable, RuntimeExt};

use crate::world::{Error, World, ms};

const FAULTS: &str = "none none none error error permanent busy panic hang";

impl World {
    /// Makes a call that returns `id`. Each `site` has its own choices.
    pub(crate) async fn call(&self, site: &str, id: u64) -> Result<u64, Fault> {
        let attempt = self.next_attempt(site, id);
        self.log("start", format_args!("{site} {id}"));
        let unfinished = self.guard(format_args!("call {site} {id}"));

        if let Some(mean) = self.time(&format!("{site}_ms"), "100 100 none 700 2500") {
            self.sleep(self.about(mean, (site, id, attempt))).await;
        }

        let percent = || self.number(&format!("{site}_percent"), "30 30 10 100");
        let result = match self.choose(&format!("{site}_fault"), FAULTS) {
            "none" => Ok(id),
            _ if self.draw((id, attempt, site)) % 100 >= percent() => Ok(id),
            "hang" => pending().await,
            // Unlike `panic!`, this prints nothing and has no source location.
            "panic" => resume_unwind(Box::new("a bug")),
            "permanent" => Err(Fault::Permanent),
            "busy" => Err(Fault::Busy),
            _ => Err(Fault::Outage),
        };

        unfinished.disarm();
        self.log("finish", format_args!("{site} {id} {result:?}"));
        result
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fault {
    Outage,
    Permanent,
    Busy,
}

impl Fault {
    /// Boxes the fault, with the marker that says whether and when to retry it.
    pub(crate) fn marked(self) -> Error {
        match self {
            Self::Permanent => GiveUp::new(self).into(),
            Self::Busy => RetryAfter::new(ms(2_000), self).into(),
            Self::Outage => self.into(),
        }
    }
}

impl Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Debug::fmt(self, f)
    }
}

impl std::error::Error for Fault {}

impl Retryable for Fault {
    fn is_retryable(&self) -> bool {
        *self != Self::Permanent
    }

    fn retry_after(&self) -> Option<Duration> {
        (*self == Self::Busy).then_some(ms(800))
    }

    fn is_outage(&self) -> bool {
        *self == Self::Outage
    }
}
