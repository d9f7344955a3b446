//! The application that each queue runs.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use sqlx::postgres::PgPoolOptions;
use sqlx::{PgPool, PgTransaction};
use tokio::sync::mpsc::UnboundedSender;

use crate::Outcome;
use crate::trial::Trial;

pub(crate) const TRACEPARENT: &str = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01";

const NAMES: [&str; 30] = [
    "kind_0", "kind_1", "kind_2", "kind_3", "kind_4", "kind_5", "kind_6", "kind_7", "kind_8",
    "kind_9", "kind_10", "kind_11", "kind_12", "kind_13", "kind_14", "kind_15", "kind_16",
    "kind_17", "kind_18", "kind_19", "kind_20", "kind_21", "kind_22", "kind_23", "kind_24",
    "kind_25", "kind_26", "kind_27", "kind_28", "kind_29",
];

/// One instance of the application.
pub(crate) trait Instance: Sized {
    /// The ways to push that it has, which jobs take in turn.
    const WAYS: &[Via];

    /// Connects, and creates the tables unless they exist.
    async fn open(url: &str, trial: Trial) -> Outcome<Self>;

    /// Spawns workers, which run until the process ends.
    async fn start(&self, handler: Handler) -> Outcome;

    async fn push<const N: usize>(
        &self,
        job: Kind<N>,
        tx: Option<&mut PgTransaction<'_>>,
    ) -> Outcome;
}

#[derive(Clone, Copy, Deserialize, PartialEq, Serialize)]
pub(crate) enum Via {
    Push,
    Transaction,
    Sql,
}

/// A job of kind number `N`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Kind<const N: usize> {
    pub(crate) number: usize,
    text: String,
}

impl<const N: usize> Kind<N> {
    pub(crate) const LABEL: &str = NAMES[N];

    pub(crate) fn new(number: usize) -> Self {
        Self { number, text: "x".repeat(80) }
    }

    pub(crate) fn key(&self) -> String {
        format!("order {}", self.number % 997)
    }

    pub(crate) fn group(&self) -> String {
        format!("tenant {}", self.number % 19)
    }
}

/// Evaluates `$body` with the constant `$n` set to each number below `$count`, up to 30.
macro_rules! for_each_kind {
    ($n:ident < $count:expr, $body:expr) => {
        for_each_kind!($n, $count, $body; 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29)
    };
    ($n:ident, $count:expr, $body:expr; $($number:literal)*) => {
        $(if $number < $count {
            const $n: usize = $number;
            $body;
        })*
    };
}
pub(crate) use for_each_kind;

/// The handler of all kinds.
#[derive(Clone, Debug)]
pub(crate) struct Handler {
    /// The mean. Jobs take from half of it to one and a half times.
    pub(crate) duration: Duration,
    /// Gets the number of each job that has run, and when it started.
    pub(crate) done: UnboundedSender<(usize, Instant)>,
}

impl Handler {
    pub(crate) async fn run(self, number: usize) -> Outcome {
        let started = Instant::now();
        if !self.duration.is_zero() {
            tokio::time::sleep(self.duration.mul_f64(0.5 + (number * 37 % 101) as f64 / 100.0))
                .await;
        }
        Ok(self.done.send((number, started))?)
    }
}

/// Returns a pool that doesn't ping before each call, and connects when it is first used.
pub(crate) fn pool(url: &str) -> Outcome<PgPool> {
    Ok(PgPoolOptions::new().max_connections(5).test_before_acquire(false).connect_lazy(url)?)
}
