//! Diagnoses a run that can't continue.

use std::sync::MutexGuard;

use mtaio_runtime::TaskName;

use crate::driver::Driver;
use crate::failure::{Diagnosis, Finding};
use crate::shared::State;
use crate::tasks::TaskId;
use crate::trace::Why;

impl<'a> Driver<'a, '_> {
    /// Called when nothing can run, no timer will fire, and the scenario has not ended.
    pub(crate) fn stalled(&mut self, state: MutexGuard<'a, State>) -> Finding {
        let deadlock = self.finding(&state, Diagnosis::Deadlock, state.tasks.names());
        let detail = Some("nothing can run and no timer will fire".to_owned());
        let deadlock = Finding { detail, ..deadlock };
        self.rescue_all(state).1.unwrap_or(deadlock)
    }

    /// Reports the tasks and timers that are left after the scenario has ended and nothing else can
    /// run.
    pub(crate) fn check_leaks(&mut self, state: MutexGuard<'a, State>) -> Result<(), Finding> {
        let leak = self.finding(&state, Diagnosis::Leak, state.tasks.names());
        if leak.tasks.is_empty() && leak.timers.is_empty() {
            return Ok(());
        }
        Err(self.rescue_all(state).1.unwrap_or(leak))
    }

    /// Called when a run exceeds a limit. Usually that is a livelock.
    ///
    /// If timers kept some tasks running while others made no progress in the second half of the run, the stuck tasks
    /// are reported instead: without the timers, the run would have stalled.
    pub(crate) fn over_limit(&mut self, state: MutexGuard<'a, State>, limit: &str) -> Finding {
        let half = state.polls / 2;
        let (mut stuck, lively) = (state.tasks.waiting_since(half), state.tasks.polled_after(half));
        let sleepers = state.timers.tasks();
        stuck.retain(|id| !sleepers.contains(id));
        // Ticking tasks are polled repeatedly, unlike a chain of tasks waiting on one long sleep.
        let ticks = !lively.is_empty() && state.polls - half > 2 * lively.len() as u64;
        let only_ticks = ticks && state.last_wake_in_poll <= half;
        let names = |ids: &[TaskId]| -> Vec<TaskName> {
            ids.iter().filter_map(|&id| state.tasks.name(id)).collect()
        };
        let others = format!("other tasks only run when timers fire, until the limit of {limit}");
        // The scenario itself may be waiting for the ticking tasks, so a single stuck task is not a deadlock.
        let finding = if only_ticks && stuck.len() > 1 {
            let finding = self.finding(&state, Diagnosis::Deadlock, names(&stuck));
            Finding { detail: Some(others.clone()), ..finding }
        } else {
            let waiting = names(&stuck).iter().map(ToString::to_string).collect::<Vec<_>>();
            let detail = match &*waiting.join(", ") {
                "" => format!("more than the limit of {limit}"),
                waiting => format!("more than the limit of {limit}, while these wait: {waiting}"),
            };
            let finding = self.finding(&state, Diagnosis::Livelock, names(&lively));
            Finding { detail: Some(detail), ..finding }
        };
        let lost = self.rescue(state, stuck).1;
        let lost = lost.map(|lost| Finding { detail: Some(others), ..lost });
        lost.unwrap_or(finding)
    }

    pub(crate) fn foreign_wake(
        &self,
        state: &State,
        (task, thread): (TaskName, String),
    ) -> Finding {
        let detail = format!("the thread `{thread}` woke it");
        let finding = self.finding(state, Diagnosis::Nondeterminism, vec![task]);
        Finding { detail: Some(detail), ..finding }
    }

    /// Polls every waiting task once more. See [`rescue`](Self::rescue).
    pub(crate) fn rescue_all(
        &mut self,
        state: MutexGuard<'a, State>,
    ) -> (MutexGuard<'a, State>, Option<Finding>) {
        let waiting = state.tasks.waiting_since(u64::MAX);
        self.rescue(state, waiting)
    }

    /// Polls tasks that were not woken, to find lost wakeups.
    ///
    /// If such a task ends, wakes or spawns another task, or registers an additional timer, it could have made progress
    /// earlier, so its wakeup was lost. There are two exceptions. A task whose timer is late will still be woken, and
    /// may already see from the clock that its deadline has passed. And a task that already had an earlier timer would
    /// have been woken in time to create the new one.
    ///
    /// Nothing is polled while a host is stalled, because a stall delays wakeups on purpose.
    fn rescue(
        &mut self,
        mut state: MutexGuard<'a, State>,
        tasks: Vec<TaskId>,
    ) -> (MutexGuard<'a, State>, Option<Finding>) {
        if state.tasks.any_stalled() {
            return (state, None);
        }

        let mut finding = self.finding(&state, Diagnosis::LostWakeup, Vec::new());
        let mut stale = Vec::new();
        let (known_panics, known_caught) = (state.panics.len(), state.caught.len());
        let late = state.timers.late_tasks(finding.at);
        for id in tasks {
            if late.contains(&id) {
                continue;
            }
            let was_stale = state.tasks.had_stale_wake(id);
            // A task that was woken in the meantime will run anyway.
            let (Some(name), Some(running)) = (state.tasks.name(id), state.tasks.take_waiting(id))
            else {
                continue;
            };
            let (effects, timers, mark) = (state.effects, state.timers.len(), state.timers.mark());
            state = self.turn(state, running, Why::Rescue);
            let waits_for_more = state.timers.len() > timers;
            let moved = state.effects != effects
                || waits_for_more && state.timers.fires_earlier_since(mark, id);
            if moved || state.tasks.name(id).is_none() {
                if was_stale { &mut stale } else { &mut finding.tasks }.push(name);
            }
        }
        // A panic that an extra poll caused is not the original problem.
        state.caught.truncate(known_caught);
        let panics = state.panics.split_off(known_panics);
        drop(state);
        drop(panics);
        state = self.shared.lock();
        if !stale.is_empty() {
            (finding.diagnosis, finding.tasks) = (Diagnosis::StaleWaker, stale);
        }
        let lost = (!finding.tasks.is_empty()).then_some(finding);
        (state, lost)
    }
}
