use std::fmt;
use std::panic::Location;
use std::pin::Pin;

use super::{Capability, Host};
use crate::JoinError;

/// A requirement that every runtime must meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Check {
    pub(super) name: &'static str,
    pub(super) contract: &'static str,
    pub(super) needs: &'static [Capability],
}

impl Check {
    /// Returns the name of the check, in the form `group_subject`.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the requirement, in one sentence.
    pub const fn contract(&self) -> &'static str {
        self.contract
    }

    /// Returns the capabilities that the runtime needs for the check to apply.
    pub const fn needs(&self) -> &'static [Capability] {
        self.needs
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.contract)
    }
}

/// A check and the function that runs it.
pub(super) struct Entry<H: Host> {
    pub(super) check: Check,
    pub(super) run: Run<H>,
}

/// The function that runs a check, which takes either a runtime or a host.
pub(super) enum Run<H: Host> {
    Runtime(Scenario<H::Runtime>),
    /// The check needs to start a runtime or shut one down.
    Host(fn(&H) -> Outcome),
}

/// Declares a group of checks. Each check is a function, listed with its required capabilities and its contract. It
/// takes the runtime as its argument, or the host if the argument is in parentheses. A group declared `for` a trait
/// needs a runtime that implements that trait.
macro_rules! checks {
    ($group:literal $(for $bound:path)?; $($name:ident $(($host:ident))? $([$($need:ident),+])?: $contract:literal;)+) => {
        pub(super) const CHECKS: &[$crate::conformance::Check] = &[$($crate::conformance::Check {
            name: concat!($group, "_", stringify!($name)),
            contract: $contract,
            needs: &[$($($crate::conformance::Capability::$need),+)?],
        }),+];

        pub(super) fn runs<H: $crate::conformance::Host$(<Runtime: $bound>)?>() -> Vec<$crate::conformance::check::Run<H>> {
            vec![$($crate::conformance::check::checks!(@run $name $($host)?)),+]
        }
    };
    (@run $name:ident) => { $crate::conformance::check::Run::Runtime(|rt| Box::pin($name(rt))) };
    (@run $name:ident $host:ident) => { $crate::conformance::check::Run::Host($name) };
}

/// A check as a function pointer, so that each host is compiled once rather than once per check.
pub(super) type Scenario<R> = fn(R) -> Pin<Box<dyn Future<Output = Outcome> + Send>>;

impl<H: Host> Run<H> {
    pub(super) fn on(&self, host: &H) -> Outcome {
        match self {
            Self::Runtime(check) => host.run(*check),
            Self::Host(check) => check(host),
        }
    }
}

pub(super) type Outcome<T = ()> = Result<T, Reason>;

/// Why a check failed, including the line that detected the failure.
#[derive(Debug)]
pub(super) struct Reason(String);

impl Reason {
    #[track_caller]
    pub(super) fn new(why: impl fmt::Display) -> Self {
        Self::at(Location::caller(), why)
    }

    pub(super) fn at(place: &Location<'_>, why: impl fmt::Display) -> Self {
        Self(format!("{why} ({}:{})", place.file(), place.line()))
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Lets a check use `?` on the result of a task that is expected to succeed.
impl From<JoinError> for Reason {
    #[track_caller]
    fn from(error: JoinError) -> Self {
        Self::new(format_args!("expected a value, got an error: {error}"))
    }
}

/// Fails the check with a reason unless the condition holds.
macro_rules! ensure {
    ($holds:expr, $($why:tt)+) => {
        if !($holds) {
            return Err($crate::conformance::check::Reason::new(format_args!($($why)+)));
        }
    };
}

pub(super) use {checks, ensure};
