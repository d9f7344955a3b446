//! Features that are used together. Every store passes these scenarios in the simulator, including that of `mtaio-redis`.

pub(crate) mod cancelling;
pub(crate) mod dying;
pub(crate) mod outcomes;
pub(crate) mod races;
pub(crate) mod replacing;
pub(crate) mod schedules;
pub(crate) mod sharing;
pub(crate) mod undoing;
pub(crate) mod waking;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use mtaio::CancellationToken;
use mtaio::time::Backoff;
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{FailedJob, Job, JobQueue, JobQueueBuilder, JobState, RunSummary};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;

/// Defines a test for each scenario. `$open` creates a store from a `&Sim`.
macro_rules! run_together {
    ($open:expr) => {
        $crate::together::run_together! { $open;
            cancelling::a_cancellation_stops_the_next_step
            cancelling::a_cancellation_stops_every_concurrent_branch
            cancelling::a_cancellation_stops_checkpoints_and_nested_sleeps
            cancelling::a_handler_that_has_seen_the_cancellation_can_run_steps
            cancelling::a_sleeping_job_compensates_whoever_cancels_it
            cancelling::a_compensation_is_retried_until_it_is_dead
            cancelling::a_compensation_survives_a_drain
            cancelling::a_job_that_has_seen_its_cancellation_does_not_succeed
            cancelling::a_handler_without_on_cancel_can_cancel_its_job
            cancelling::a_removed_job_does_not_compensate
            cancelling::a_compensation_past_max_age_snoozes_until_its_attempts_run_out
            cancelling::a_pipeline_that_skips_errors_ends_a_compensation_as_cancelled
            dying::a_shutdown_during_on_dead_repeats_only_the_hook
            dying::a_job_that_never_ran_can_be_retried_after_an_interrupted_hook
            dying::a_job_that_is_cancelled_after_an_interrupted_hook_is_undone
            dying::a_shutdown_during_on_dead_does_not_repeat_a_failed_undo
            dying::a_job_that_crashes_twice_has_two_attempts
            outcomes::a_stored_step_beats_an_elapsed_sleep
            outcomes::the_earlier_of_two_elapsed_sleeps_wins
            outcomes::a_cancelled_job_that_gives_up_is_not_dead
            outcomes::progress_outlasts_a_snooze_and_a_failure
            outcomes::the_status_explains_each_delay
            outcomes::the_history_is_bounded
            outcomes::a_job_that_starts_too_late_expires
            outcomes::jobs_that_were_delayed_before_their_queue_had_an_expiry_run_on_time
            outcomes::a_replacement_does_not_inherit_the_expiry_of_a_waiting_job
            outcomes::a_snooze_does_not_postpone_the_expiry
            outcomes::the_cap_on_retry_after_is_a_setting
            races::a_short_sleep_ends_on_time_beside_a_long_one
            races::a_sleep_that_lost_its_race_does_not_keep_the_job_awake
            races::a_loop_of_sleeps_beats_its_deadline_again
            races::running_now_ends_only_the_earliest_sleep
            races::a_cancellation_stops_a_branch_between_its_sleeps
            replacing::a_replacement_has_its_own_step_keys_and_age
            replacing::a_corrected_value_takes_over_from_a_failing_job
            replacing::a_successor_takes_over_from_a_snoozing_job
            replacing::a_successor_waits_for_stored_steps
            replacing::a_successor_keeps_its_place_in_its_key
            replacing::a_delayed_successor_takes_its_place_when_it_is_due
            schedules::a_sleeping_or_snoozed_run_is_not_displaced
            schedules::a_failing_schedule_keeps_one_dead_job
            sharing::slow_overdue_jobs_do_not_hold_up_urgent_ones
            sharing::a_flood_of_urgent_jobs_starves_no_priority
            sharing::reads_and_commands_do_not_evict_results
            sharing::waiters_share_their_polls
            sharing::a_slow_standby_does_not_slow_down_the_polls
            sharing::a_missing_standby_fails_only_the_waiters_of_ended_jobs
            sharing::a_local_outcome_wakes_its_waiter
            sharing::a_bulk_removal_wakes_its_waiters
            sharing::every_waiter_gets_the_store_error
            undoing::a_slow_first_step_finishes_and_is_undone
            undoing::the_timeout_or_a_removal_ends_a_hung_step
            undoing::a_step_that_is_no_longer_polled_does_not_prevent_the_undo
            undoing::a_handler_that_drops_a_refused_step_is_undone
            undoing::an_undo_that_returns_cancelled_has_failed
            undoing::an_undo_step_with_the_name_of_a_main_step_fails
            undoing::a_dead_undo_can_be_retried_but_not_restarted
            undoing::a_worker_without_on_cancel_leaves_the_job_to_one_that_has_it
            undoing::an_undo_that_no_worker_has_dies_after_an_hour_and_can_be_retried
            undoing::a_job_that_its_main_handler_has_half_undone_dies_and_says_why
            undoing::a_job_in_a_pipeline_is_undone
            waking::ending_a_snooze_ends_no_other_delay
            waking::statuses_keep_the_order_of_their_ids
        }
    };
    ($open:expr; $($module:ident::$scenario:ident)+) => {$(
        #[test]
        fn $scenario() {
            mtaio_sim::Sim::run(0, |sim| async move {
                let world = $crate::together::World::new(&sim, $open(&sim));
                Box::pin($crate::together::$module::$scenario(&world)).await;
            });
        }
    )+};
}
pub(crate) use run_together;

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

type Handled<'a> = BoxFuture<'a, anyhow::Result<()>>;

#[derive(Clone)]
pub(crate) struct World {
    sim: Sim,
    store: Arc<dyn JobStore>,
    notes: Arc<Mutex<Vec<String>>>,
}

impl World {
    pub(crate) fn new(sim: &Sim, store: impl JobStore) -> Self {
        Self { sim: sim.clone(), store: Arc::new(store), notes: Arc::default() }
    }

    /// An instance of the queue. Failed jobs wait for 10 s, and the hook notes the dead ones with their charge.
    fn queue(
        &self,
        configure: impl FnOnce(JobQueueBuilder<String>) -> JobQueueBuilder<String>,
    ) -> JobQueue<String> {
        let notes = Arc::clone(&self.notes);
        let on_dead = async move |job: FailedJob<String>| {
            let charge = job.step::<String>("charge")?.map(|id| format!(" with {id}"));
            notes.lock().unwrap().push(format!("dead{}", charge.unwrap_or_default()));
            anyhow::Ok(())
        };
        let builder = JobQueue::builder("jobs").backoff(Backoff::constant(10 * SECOND));
        configure(builder.on_dead(on_dead)).build(&self.sim, Arc::clone(&self.store)).unwrap()
    }

    fn note(&self, note: impl ToString) {
        self.notes.lock().unwrap().push(note.to_string());
    }

    fn notes(&self) -> Vec<String> {
        self.notes.lock().unwrap().clone()
    }

    async fn sleep(&self, time: Duration) {
        self.sim.sleep(time).await;
    }

    /// Work that takes some seconds, and is noted when it begins.
    async fn effect(&self, name: &str, seconds: u32) -> anyhow::Result<String> {
        self.note(name);
        self.sleep(seconds * SECOND).await;
        Ok(format!("{name} 1"))
    }

    /// Runs `test` while workers run, and then releases their jobs.
    fn beside<'a>(
        &'a self,
        queue: &'a JobQueue<String>,
        workers: usize,
        handler: &'a (dyn Fn(Job<String>) -> Handled<'a> + Sync),
        test: impl Future<Output = ()> + 'a,
    ) -> impl Future<Output = RunSummary> + 'a {
        let stop = CancellationToken::new();
        let handler = move |job: Job<String>| handler(job);
        let run =
            queue.run(workers, handler).until(&stop).drain_within(Duration::ZERO).into_future();
        let test = async move {
            test.await;
            stop.cancel();
        };
        async { join(run, test).await.0.into_result().unwrap() }
    }
}

/// Pushes a job whose id is its value.
async fn push(queue: &JobQueue<String>, value: &str) {
    assert!(queue.push(&value.to_owned()).id(value).await.unwrap().is_new);
}

async fn final_state(queue: &JobQueue<String>, id: &str) -> JobState {
    queue.wait(id).await.unwrap().state
}
