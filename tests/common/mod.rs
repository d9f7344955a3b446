//! Helpers for all tests.
//!
//! A scenario is `async fn scenario<R: Runtime>(rt: R)`. To work in a simulation, it waits only through
//! `rt`. It blocks a thread only to join one that needs no runtime.
//!
//! # Choosing a macro
//!
//! A test must pass even if any thread pauses at any point, as it does on a busy machine. Ask
//! whether such a pause could change what the scenario asserts.
//!
//! - If it could, use [`in_virtual_time`]. This covers a short timeout that must not fire, a value
//!   that must not have expired yet, the order of two sleeps, an exact count of calls that overlap,
//!   and a sleep that gives another task time to get somewhere.
//! - If it couldn't, use [`on_every_runtime`], which adds real threads. Such a scenario may assert
//!   that at least some time has passed, or that an endless future times out. It waits for other
//!   tasks with a [`Gate`] or [`eventually`], and sets limits that must not fire to [`LONG`].
//! - If it can't run in a simulation, use [`on_every_real_runtime`], under the same rules.
//!
//! Keep scenarios of the second kind for every component, since virtual time has only one thread.

#![allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    unused_macros,
    reason = "each test file uses a part of it"
)]
#![allow(clippy::expect_used, reason = "a test may fail")]

mod growth;
mod hooked;
mod hosts;
mod probes;
mod repeatable;
mod survival;
mod watch;
mod yielding;

pub use growth::grows_with_the_work;
pub use hooked::{Hooked, Hooks};
pub use hosts::{
    Dyn, Host, Scenario, Sim, SmolGlobal, SmolOwn, TokioCurrentThread, TokioMultiThread,
    TokioPaused, is_real_time,
};
pub use probes::{Bomb, Gate, Held, Wakes, block_on, eventually, poll_once, poll_with};
pub use repeatable::Repeatable;
pub use survival::{Alive, Census, FAULTS, WORKER, done_or_dropped, ms, survives};
pub use watch::watched;
pub use yielding::lets_others_run;

use std::time::Duration;

/// A time limit that no successful test reaches.
pub const LONG: Duration = Duration::from_secs(10);

/// Whether this is the long run of `.ci/run soak`.
pub fn is_soak() -> bool {
    std::env::var_os("MTAIO_SOAK").is_some_and(|value| value == "1")
}

/// The number of seeds or rounds for a slow test: a fifth of `seeds`, or all of them with
/// `MTAIO_ALL_SEEDS=1`, which `.ci/run test-more` sets.
pub fn scaled(seeds: u64) -> u64 {
    let wants_all = std::env::var_os("MTAIO_ALL_SEEDS").is_some_and(|value| value == "1");
    if wants_all { seeds } else { seeds.div_ceil(5) }
}

/// Creates a `#[test]` for each scenario on each runtime: `sim::scenario` and those of
/// [`on_every_real_runtime`]. Simulations run it with 100 seeds by default;
/// `on_every_runtime!(seeds = 10; scenario_a, scenario_b)` sets another number.
///
/// All runtimes are passed as [`DynRuntime`](mtaio_runtime::DynRuntime), so that each scenario is compiled once rather
/// than for each runtime. [`on_every_type`] is for components that are generic over the runtime's types.
macro_rules! on_every_runtime {
    (seeds = $seeds:expr; $($scenario:ident),+ $(,)?) => {
        $crate::common::on_every_real_runtime! { $($scenario),+ }
        $crate::common::on_hosts! { $seeds; [$($scenario)+]
            sim: $crate::common::Dyn<$crate::common::Sim>,
        }
    };
    ($($scenario:ident),+ $(,)?) => {
        $crate::common::on_every_runtime! { seeds = 100; $($scenario),+ }
    };
}

/// Like [`on_every_runtime`], and once more with the runtimes' own types.
macro_rules! on_every_type {
    ($($scenario:ident),+ $(,)?) => {
        $crate::common::on_every_runtime! { $($scenario),+ }

        mod typed {
            use super::*;

            $crate::common::on_hosts! { 100; [$($scenario)+]
                tokio: $crate::common::TokioCurrentThread,
                smol: $crate::common::SmolOwn,
                sim: $crate::common::Sim,
            }
        }
    };
}

/// Like [`on_every_runtime`], without simulations: for scenarios that don't work there, such as a thread
/// that waits for the clock.
///
/// By default it uses each runtime's usual configuration. `--cfg mtaio_all_hosts`, which `.ci/run soak` sets, adds the others.
macro_rules! on_every_real_runtime {
    ($($scenario:ident),+ $(,)?) => {
        $crate::common::on_hosts! { 1; [$($scenario)+]
            tokio_multi_thread: $crate::common::Dyn<$crate::common::TokioMultiThread>,
            smol_global: $crate::common::Dyn<$crate::common::SmolGlobal>,
        }
        #[cfg(mtaio_all_hosts)]
        $crate::common::on_hosts! { 1; [$($scenario)+]
            tokio_current_thread: $crate::common::Dyn<$crate::common::TokioCurrentThread>,
            smol_own: $crate::common::Dyn<$crate::common::SmolOwn>,
        }
    };
}

/// Like [`on_every_runtime`], for scenarios that depend on timing. They run in simulations and on
/// tokio with a paused clock. A module can use this macro once.
macro_rules! in_virtual_time {
    (seeds = $seeds:expr; $($scenario:ident),+ $(,)?) => {
        mod virtual_time {
            use super::*;

            $crate::common::on_hosts! { $seeds; [$($scenario)+]
                tokio_paused: $crate::common::Dyn<$crate::common::TokioPaused>,
                sim: $crate::common::Dyn<$crate::common::Sim>,
            }
        }
    };
    ($($scenario:ident),+ $(,)?) => {
        $crate::common::in_virtual_time! { seeds = 100; $($scenario),+ }
    };
}

macro_rules! on_hosts {
    ($seeds:expr; $scenarios:tt $($runtime:ident: $host:ty,)+) => {
        $($crate::common::on_host! { $seeds; $scenarios $runtime: $host })+
    };
}

macro_rules! on_host {
    ($seeds:expr; [$($scenario:ident)+] $runtime:ident: $host:ty) => {
        mod $runtime {
            $(
                #[test]
                fn $scenario() {
                    let name = concat!(stringify!($runtime), "::", stringify!($scenario));
                    // A function pointer, so that the host is compiled once for all scenarios.
                    let scenario: $crate::common::Scenario<$host> =
                        |rt| Box::pin(super::$scenario(rt));
                    <$host as $crate::common::Host>::check(name, $seeds, scenario);
                }
            )+
        }
    };
}

pub(crate) use {
    in_virtual_time, on_every_real_runtime, on_every_runtime, on_every_type, on_host, on_hosts,
};
