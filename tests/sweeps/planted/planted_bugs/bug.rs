//! The type of an entry in the corpus.

use std::pin::Pin;

use mtaio_sim::{Diagnosis, Sim};
use mtaio_tokio::Tokio;

use crate::planted_bugs::blocks::Code;

/// A planted bug.
pub struct Bug {
    pub file: &'static str,
    pub name: &'static str,
    /// The expected diagnosis.
    pub diagnosis: Diagnosis,
    /// A task that the report has to name, by its name or the start of it.
    pub concerns: &'static str,
    /// The setting that the bug needs, besides an unlucky order.
    pub needs: Needs,
    pub on_sim: fn(Sim, Code) -> Scenario,
    pub on_tokio: fn(Tokio, Code) -> Scenario,
}

pub type Scenario = Pin<Box<dyn Future<Output = ()>>>;

/// A setting of the exploration that a bug needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    Seeds,
    LateTimers,
    SpuriousPolls,
    WallClockJumps,
    /// The task `worker` is dropped at each of its awaits.
    Cancel,
    RunTwice,
    /// The simulator looks for lost wakeups each time before the clock moves.
    RescueBeforeTime,
}

/// Defines the list of all bugs, and two tests for each: alone, and beside a periodic timer.
macro_rules! corpus {
    ($($file:ident {
        $($name:ident: $diagnosis:ident of $concerns:literal $(, with $needs:ident)?;)+
    })+) => {
        pub const CORPUS: &[Bug] = &[$($(Bug {
            file: stringify!($file),
            name: stringify!($name),
            diagnosis: mtaio_sim::Diagnosis::$diagnosis,
            concerns: $concerns,
            needs: $crate::planted_bugs::bug::needs!($($needs)?),
            on_sim: |rt, code| Box::pin($file::$name(rt, code)),
            on_tokio: |rt, code| Box::pin($file::$name(rt, code)),
        }),+),+];

        mod is_found {
            $($(
                #[test]
                fn $name() {
                    $crate::planted_bugs::on_sim::finds(stringify!($name), $crate::planted_bugs::on_sim::Place::Alone);
                }
            )+)+
        }

        mod is_found_beside_a_ticker {
            $($(
                #[test]
                fn $name() {
                    $crate::planted_bugs::on_sim::finds(stringify!($name), $crate::planted_bugs::on_sim::Place::BesideATicker);
                }
            )+)+
        }
    };
}

macro_rules! needs {
    () => {
        $crate::planted_bugs::bug::Needs::Seeds
    };
    ($needs:ident) => {
        $crate::planted_bugs::bug::Needs::$needs
    };
}

pub(crate) use {corpus, needs};
