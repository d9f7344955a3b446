//! The checks, one file per group.

mod blocking;
mod cancel;
mod clock;
mod context;
mod entropy;
mod gone;
#[cfg(feature = "net")]
mod net;
mod panic;
mod reset;
mod sleep;
mod spawn;
mod wakers;

use super::check::Entry;
use super::{Check, Host};

/// The groups, in the order they run. The basic ones come first, because later ones depend on them.
macro_rules! groups {
    ($($group:ident),+ $(,)?) => {
        /// Lists all checks without referring to their functions, so that they are only compiled by code that runs
        /// them.
        pub(super) fn all() -> impl Iterator<Item = Check> + Clone {
            [$($group::CHECKS),+].into_iter().flatten().copied()
        }

        pub(super) fn entries<H: Host>() -> impl Iterator<Item = Entry<H>> {
            let runs = [$($group::runs()),+].into_iter().flatten();
            all().zip(runs).map(|(check, run)| Entry { check, run })
        }
    };
}

groups!(spawn, wakers, clock, sleep, reset, cancel, panic, blocking, context, entropy, gone);

#[cfg(feature = "net")]
pub(super) fn network() -> impl Iterator<Item = Check> + Clone {
    net::CHECKS.iter().copied()
}

#[cfg(feature = "net")]
pub(super) fn network_entries<H: Host<Runtime: crate::Network>>() -> impl Iterator<Item = Entry<H>>
{
    network().zip(net::runs()).map(|(check, run)| Entry { check, run })
}
