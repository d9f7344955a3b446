//! Runs scenarios on each runtime, and observes them.

mod calls;
mod growth;
mod hooked;
mod hosts;
mod probes;
mod repeatable;
mod survival;
mod timers;
mod wakers;
mod watch;
mod yielding;

pub use calls::{Counts, Probe};
pub use growth::grows_with_the_work;
pub use hooked::{Hooked, Hooks};
pub use hosts::{
    Dyn, Host, Scenario, Sim, SmolGlobal, SmolOwn, TokioCurrentThread, TokioMultiThread,
    TokioPaused, is_real_time,
};
pub use probes::{Bomb, Gate, Held, block_on, eventually, poll_once};
pub use repeatable::Repeatable;
pub use survival::{Alive, Census, FAULTS, WORKER, done_or_dropped, ms, survives};
pub use timers::{CountedSleep, TimerCounter};
pub use wakers::{Wakes, panicking_waker, poll_with, waker_fn};
pub use watch::watched;
pub use yielding::lets_others_run;

use std::ops::Range;
use std::time::Duration;

/// A time limit that no successful test reaches.
pub const LONG: Duration = Duration::from_secs(10);

/// Whether this is the long run of `.ci/run soak`.
pub fn is_soak() -> bool {
    is_set("MTAIO_SOAK")
}

/// The number of seeds or rounds for a slow test: a fifth of `seeds`, or all of them with
/// `MTAIO_MORE_SEEDS=1`, which `.ci/run test-more` sets.
pub fn scaled(seeds: u64) -> u64 {
    if is_set("MTAIO_MORE_SEEDS") { seeds } else { seeds.div_ceil(5) }
}

/// The seeds of a scenario: a fifth of `count`, or all of them with `MTAIO_ALL_SEEDS=1`, which
/// `.ci/run` sets.
pub fn first_seeds(count: u64) -> Range<u64> {
    0..if is_set("MTAIO_ALL_SEEDS") { count } else { count.div_ceil(5) }
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| value == "1")
}

/// Creates a `#[test]` for each scenario on each runtime: `sim::scenario` and those of
/// [`crate::on_every_real_runtime`]. Simulations run it with 20 seeds, and with 100 in the gate.
/// `on_every_runtime!(seeds = 10; scenario_a, scenario_b)` sets another number for the gate.
/// An attribute before a name, such as `#[ignore = "slow"]`, applies to each of its tests.
///
/// All runtimes are passed as [`DynRuntime`](mtaio_runtime::DynRuntime), so that each scenario is
/// compiled once rather than for each runtime. [`crate::on_every_type`] is for components that are
/// generic over the runtime's types.
#[macro_export]
macro_rules! on_every_runtime {
    (seeds = $seeds:expr; $($(#[$mark:meta])* $scenario:ident),+ $(,)?) => {
        $crate::on_every_real_runtime! { $($(#[$mark])* $scenario),+ }
        $crate::on_hosts! { $seeds; [$($(#[$mark])* $scenario)+]
            sim: $crate::Dyn<$crate::Sim>,
        }
    };
    ($($(#[$mark:meta])* $scenario:ident),+ $(,)?) => {
        $crate::on_every_runtime! { seeds = 100; $($(#[$mark])* $scenario),+ }
    };
}

/// Like [`on_every_runtime`], and once more with the runtimes' own types.
#[macro_export]
macro_rules! on_every_type {
    ($($(#[$mark:meta])* $scenario:ident),+ $(,)?) => {
        $crate::on_every_runtime! { $($(#[$mark])* $scenario),+ }

        mod typed {
            use super::*;

            $crate::on_hosts! { 100; [$($(#[$mark])* $scenario)+]
                tokio: $crate::TokioCurrentThread,
                smol: $crate::SmolOwn,
                sim: $crate::Sim,
            }
        }
    };
}

/// Like [`on_every_runtime`], without simulations: for scenarios that don't work there, such as a thread
/// that waits for the clock.
///
/// By default it uses each runtime's usual configuration. `--cfg mtaio_all_hosts`, which `.ci/run soak` sets, adds the others.
#[macro_export]
macro_rules! on_every_real_runtime {
    ($($(#[$mark:meta])* $scenario:ident),+ $(,)?) => {
        $crate::on_hosts! { 1; [$($(#[$mark])* $scenario)+]
            tokio_multi_thread: $crate::Dyn<$crate::TokioMultiThread>,
            smol_global: $crate::Dyn<$crate::SmolGlobal>,
        }
        #[cfg(mtaio_all_hosts)]
        $crate::on_hosts! { 1; [$($(#[$mark])* $scenario)+]
            tokio_current_thread: $crate::Dyn<$crate::TokioCurrentThread>,
            smol_own: $crate::Dyn<$crate::SmolOwn>,
        }
    };
}

/// Like [`on_every_runtime`], for scenarios that depend on timing. They run in simulations and on
/// tokio with a paused clock. A module can use this macro once.
#[macro_export]
macro_rules! in_virtual_time {
    (seeds = $seeds:expr; $($(#[$mark:meta])* $scenario:ident),+ $(,)?) => {
        mod virtual_time {
            use super::*;

            $crate::on_hosts! { $seeds; [$($(#[$mark])* $scenario)+]
                tokio_paused: $crate::Dyn<$crate::TokioPaused>,
                sim: $crate::Dyn<$crate::Sim>,
            }
        }
    };
    ($($(#[$mark:meta])* $scenario:ident),+ $(,)?) => {
        $crate::in_virtual_time! { seeds = 100; $($(#[$mark])* $scenario),+ }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! on_hosts {
    ($seeds:expr; $scenarios:tt $($runtime:ident: $host:ty,)+) => {
        $($crate::on_host! { $seeds; $scenarios $runtime: $host })+
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! on_host {
    ($seeds:expr; [$($(#[$mark:meta])* $scenario:ident)+] $runtime:ident: $host:ty) => {
        mod $runtime {
            $(
                #[test]
                $(#[$mark])*
                fn $scenario() {
                    let name = concat!(stringify!($runtime), "::", stringify!($scenario));
                    // A function pointer, so that the host is compiled once for all scenarios.
                    let scenario: $crate::Scenario<$host> =
                        |rt| Box::pin(super::$scenario(rt));
                    <$host as $crate::Host>::check(name, $seeds, scenario);
                }
            )+
        }
    };
}
