//! The promises of `docs/jobs/jobs.md` and `docs/jobs/durable_steps.md`, as checks of a [`History`].

/// Counts a case, and returns a [`Broken`] for these ids unless the condition holds.
macro_rules! require {
    ($cases:expr, $condition:expr, [$($id:expr),*], $($message:tt)+) => {{
        *$cases += 1;
        let holds: bool = $condition;
        if !holds {
            let (ids, message) = (vec![$($id.clone()),*], format!($($message)+));
            return Err($crate::promises::checks::Broken { ids, message });
        }
    }};
}

mod cancellation;
mod facts;
mod hooks;
mod order;
mod outcomes;
mod repair;
mod schedules;
mod status;
mod steps;
mod workers;

use std::collections::BTreeMap;

use super::history::History;

/// A check adds the number of cases that it has examined to its second argument.
type Check = fn(&History, &mut u64) -> Verdict;
type Verdict = Result<(), Broken>;

struct Broken {
    ids: Vec<String>,
    message: String,
}

const PROMISES: &[(&str, Check)] = &[
    ("no two steps share an idempotency key", steps::have_their_own_keys),
    ("a step that has returned never runs again", steps::run_once),
    ("a cursor never goes back", steps::cursors_advance),
    ("a sleep lasts until its wake time", steps::sleeps_last),
    ("a stored step beats an elapsed sleep", steps::races_keep_their_winner),
    ("a key's jobs run one at a time", order::attempts_do_not_overlap),
    ("a key's jobs run in push order", order::keys_keep_push_order),
    ("caps hold", workers::caps_hold),
    ("nothing starts during a pause", workers::pauses_hold),
    ("no worker idles while a job is ready", workers::none_idles),
    ("an overdue priority gets only a small share", workers::priorities_hold),
    ("nothing starts before it is due", order::delays_hold),
    ("a successor takes over unless steps are stored", order::successors_take_over),
    ("a cancelled job takes no new step unawares", cancellation::stops_new_steps),
    ("only a cancellation refuses a step, and only once", cancellation::refuses_nothing_else),
    ("a cancelled job stops", cancellation::stops_the_job),
    ("a cancelled job that has steps compensates", cancellation::is_compensated),
    ("pushes are deduplicated by id", outcomes::pushes_are_deduplicated),
    ("a job's age counts from its own push", outcomes::ages_are_true),
    ("a handler is only dropped for a reason", outcomes::drops_have_a_reason),
    ("a job that has ended doesn't run again", outcomes::ends_are_final),
    ("a job only dies for a reason", outcomes::deaths_have_a_reason),
    ("on_dead agrees with the stored state", outcomes::hooks_agree),
    ("around_attempt wraps each attempt, and sees its headers", hooks::wrap_each_attempt),
    ("a schedule only displaces a run that has failed", schedules::runs_are_not_lost),
    ("displaced runs don't pile up", schedules::displaced_runs_are_removed),
    ("every job ends in exactly one visible way", outcomes::every_job_ends),
    ("reports agree with the stored state", outcomes::reports_agree),
    ("a status keeps the progress", status::progress_is_kept),
    ("a status says why a job is delayed", status::delays_have_their_reason),
    ("a wait returns the final state promptly", status::waits_return),
    ("a cancellation wakes local waiters immediately", status::local_waits_return_immediately),
    ("run_now ends the delay", repair::run_now_ends_the_delay),
    ("end_snooze ends a snooze", repair::end_snooze_ends_a_snooze),
    ("end_snooze ends nothing else", repair::end_snooze_ends_nothing_else),
    ("an expired job doesn't start", repair::expired_jobs_do_not_start),
    ("dead jobs are removed as configured", repair::retention_holds),
];

/// How many cases each promise was checked in.
pub(super) type Coverage = BTreeMap<&'static str, u64>;

/// Returns a report on the first promise that is broken.
pub(super) fn run(history: &History, coverage: &mut Coverage) -> Result<(), String> {
    for (promise, check) in PROMISES {
        if let Err(Broken { ids, message }) = check(history, coverage.entry(promise).or_default()) {
            let story = history.story(&ids.iter().map(String::as_str).collect::<Vec<_>>());
            return Err(format!("broken promise: {promise}\n{ids:?}: {message}\n\n{story}"));
        }
    }
    Ok(())
}
