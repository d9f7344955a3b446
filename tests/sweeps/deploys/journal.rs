//! The effects that should happen, those that did, and the difference.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mtaio::Instant;

/// How long an instance may need to store that an effect has happened.
const TIME_TO_STORE: Duration = Duration::from_millis(100);

/// The record of one run. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Journal(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    expected: BTreeSet<(u64, String)>,
    effects: Vec<Effect>,
    resent: BTreeSet<u64>,
    /// How many more effects happen before the one that crashes its process.
    until_crash: Option<usize>,
    crashes: usize,
}

struct Effect {
    request: u64,
    name: String,
    host: String,
    time: Range<Instant>,
    /// Whether its process crashed before it could store the effect.
    is_interrupted: bool,
}

impl Journal {
    pub(crate) fn expect(&self, request: u64, effect: &str) {
        self.state().expected.insert((request, effect.to_owned()));
    }

    pub(super) fn forbid(&self, request: u64, effect: &str) {
        self.state().expected.remove(&(request, effect.to_owned()));
    }

    /// Leaves these requests out of the outcome.
    pub(crate) fn ignore(&self, requests: &Range<u64>) {
        let mut state = self.state();
        state.expected.retain(|(request, _)| !requests.contains(request));
        state.effects.retain(|effect| !requests.contains(&effect.request));
    }

    /// Returns when each effect with this name began and ended, in order.
    pub(crate) fn times(&self, name: &str) -> Vec<Range<Instant>> {
        let state = self.state();
        let effects = state.effects.iter().filter(|effect| effect.name == name);
        effects.map(|effect| effect.time.clone()).collect()
    }

    pub(crate) fn crash_after(&self, effects: usize) {
        self.state().until_crash = Some(effects);
    }

    /// Returns whether the process must crash now.
    pub(super) fn record(
        &self,
        host: &str,
        request: u64,
        name: &str,
        time: Range<Instant>,
    ) -> bool {
        let mut state = self.state();
        let name = name.to_owned();
        let host = host.to_owned();
        state.effects.push(Effect { request, name, host, time, is_interrupted: false });

        let must_crash = state.until_crash == Some(0);
        state.until_crash = state.until_crash.and_then(|effects| effects.checked_sub(1));
        must_crash
    }

    pub(super) fn record_crash(&self, host: &str, now: Instant) {
        let mut state = self.state();
        state.crashes += 1;
        for effect in state.effects.iter_mut().filter(|effect| effect.host == host) {
            effect.is_interrupted |= now < effect.time.end + TIME_TO_STORE;
            effect.time.end = effect.time.end.min(now);
        }
    }

    pub(super) fn record_resend(&self, request: u64) {
        self.state().resent.insert(request);
    }

    /// Adds this run's findings to `outcome`.
    pub(super) fn evaluate(&self, seed: u64, outcome: &mut Outcome) {
        let state = self.state();
        let mut find = |fault, request, effect: &str| {
            outcome.findings.push(Finding { fault, effect: effect.to_owned(), request, seed });
        };

        // How often each effect has happened without being interrupted.
        let mut counts = BTreeMap::<(u64, String), usize>::new();
        let mut busy_until = BTreeMap::<&str, Instant>::new();
        for Effect { request, name, time, is_interrupted, .. } in &state.effects {
            *counts.entry((*request, name.clone())).or_default() += usize::from(!is_interrupted);

            let until = busy_until.entry(name).or_insert(time.start);
            outcome.overlaps += usize::from(time.start < *until);
            *until = time.end.max(*until);
        }

        for key @ (request, effect) in &state.expected {
            let allowed = 1 + usize::from(state.resent.contains(request));
            match counts.remove(key) {
                None => find(Fault::Lost, *request, effect),
                Some(count) if count > allowed => find(Fault::Repeated, *request, effect),
                Some(_) => {}
            }
        }
        for (request, effect) in counts.keys() {
            find(Fault::Unexpected, *request, effect);
        }

        outcome.expected += state.expected.len();
        outcome.crashes += state.crashes;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

/// The findings of all seeds.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) findings: Vec<Finding>,
    /// How many effects began before an earlier one with the same name had ended.
    pub(crate) overlaps: usize,
    expected: usize,
    crashes: usize,
}

#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) fault: Fault,
    pub(crate) effect: String,
    pub(crate) request: u64,
    #[allow(dead_code, reason = "a failure prints it")]
    seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Lost,
    /// The effect happened again, although no crash had interrupted it.
    Repeated,
    Unexpected,
}

impl Outcome {
    /// Asserts that nothing was lost, and that only what a crash interrupted happened again.
    #[track_caller]
    pub(crate) fn assert_safe(&self) {
        assert!(self.expected > 0 && self.crashes > 0, "expected traffic and a crash: {self:?}");
        assert!(self.findings.is_empty(), "expected no findings: {:?}", self.findings);
    }

    /// Asserts that an effect whose name starts with `effect` has this fault.
    #[track_caller]
    pub(crate) fn assert_has(&self, fault: Fault, effect: &str) {
        let is_match = |found: &&Finding| found.fault == fault && found.effect.starts_with(effect);
        let count = self.findings.iter().filter(is_match).count();
        println!("{fault:?} {effect:?}: {count}, among {} expected effects", self.expected);
        assert!(count > 0, "expected {fault:?} {effect:?}: {:?}", self.findings);
    }
}
