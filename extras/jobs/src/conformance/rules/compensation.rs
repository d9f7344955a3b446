//! Cancelled jobs that run again.

use super::queue::{Queue, ended, job, keyed, replacing, start, strings, unsuccessful_ends};
use crate::conformance::HOUR;
use crate::store::JobState::{Cancelled, Dead, Delayed, Succeeded, Waiting};
use crate::store::{Command, End, Hold, Started, Update};

rules![
    an_expired_cancellation_starts_compensation,
    earlier_attempts_lose_a_job_that_compensates,
    compensation_outlives_a_lease,
    only_flagged_jobs_with_steps_compensate,
    a_running_job_compensates_unless_it_succeeds,
    a_job_that_compensates_keeps_its_place,
    a_dead_job_compensates_at_the_end_of_its_key,
    compensation_is_retried_and_may_die,
    a_removed_job_does_not_compensate,
    a_successor_waits_for_compensation,
    a_job_that_compensates_is_not_displaced,
    a_replacement_is_neither_flagged_nor_cancelled,
];

impl Queue {
    /// The same queue for a caller that compensates.
    pub(super) fn compensating(&self) -> Self {
        self.with(|info| info.compensates = true)
    }

    /// Takes the only job that is ready, which must be this attempt of a job that compensates.
    async fn take_compensation(&self, id: &str, attempt: u32) -> Started {
        let record = self.record(id).await;
        let found = (record.state, record.is_cancelling);
        self.expect("(state, is_cancelling)", found, (Waiting, true));
        let [job] = self.take_all([id]).await;
        let found = (job.is_cancelled, job.attempt, job.steps.len());
        self.expect("(is_cancelled, attempt, steps)", found, (true, attempt, 1));
        job
    }

    /// Lets a job store a step and fail, and cancels it.
    async fn start_compensation(&self, id: &str) {
        let first = self.begin_with_step(keyed(id)).await;
        self.end(&first, End::failed("no", HOUR)).await;
        self.compensating().cancel(&[id], 1).await;
    }

    /// Runs a job's first attempt to compensate, which ends it.
    pub(super) async fn compensate(&self, id: &str) {
        let attempt = self.take_compensation(id, 1).await;
        self.expect_overruled(&attempt, End::succeeded("result"), Some(Hold::Cancelled)).await;
        let record = self.record(id).await;
        let found = (record.state, record.result, record.steps.len(), record.is_cancelling);
        self.expect("(state, result, steps, is_cancelling)", found, (Cancelled, None, 0, false));
    }
}

/// Stores a step, and leaves the attempt a short lease.
async fn begin_briefly(queue: &Queue, id: &str) -> Started {
    let attempt = queue.compensating().begin_with_step(job(id)).await;
    queue.with_short_lease().renew(&attempt).await;
    attempt
}

async fn an_expired_cancellation_starts_compensation(queue: Queue) {
    let first = begin_briefly(&queue, "a").await;
    queue.cancel(&["a"], 1).await;
    queue.outlast(queue.lease).await;
    queue.update(Update::new(start(&first)), Hold::Lost).await;
    queue.compensate("a").await;
}

async fn earlier_attempts_lose_a_job_that_compensates(queue: Queue) {
    let first = begin_briefly(&queue, "a").await;
    queue.outlast(queue.lease).await;
    queue.cancel(&["a"], 1).await;
    queue.update(Update::new(start(&first)), Hold::Lost).await;
    queue.expect_overruled(&first, End::Finished, Some(Hold::Lost)).await;
    queue.compensate("a").await;
}

async fn compensation_outlives_a_lease(queue: Queue) {
    queue.start_compensation("a").await;
    queue.with_short_lease().take_compensation("a", 1).await;
    queue.outlast(queue.lease).await;
    queue.take_compensation("a", 2).await;
}

async fn only_flagged_jobs_with_steps_compensate(queue: Queue) {
    let (plain, flagging) = (&queue, &queue.compensating());
    for (id, worker, canceller, compensates) in [
        ("neither", plain, plain, false),
        ("worker", flagging, plain, true),
        ("canceller", plain, flagging, true),
    ] {
        let first = worker.begin_with_step(job(id)).await;
        queue.expect("`is_cancelled` of a first attempt", first.is_cancelled, false);
        worker.end(&first, End::sleeping(HOUR)).await;
        canceller.cancel(&[id], 1).await;
        if compensates {
            queue.compensate(id).await;
        }
        queue.expect_states(&[(id, Cancelled)]).await;
    }
    flagging.run(job("no steps"), End::failed("no", HOUR)).await;
    flagging.cancel(&["no steps"], 1).await;

    // An update without a step flags nothing.
    let first = plain.begin_with_step(job("renewed")).await;
    flagging.update(Update::new(start(&first)), Hold::Held).await;
    plain.cancel(&["renewed"], 1).await;
    flagging.end(&first, End::GivenBack).await;
    queue.expect_states(&[("no steps", Cancelled), ("renewed", Cancelled)]).await;

    // The flag stays, whoever stores the next step.
    let first = flagging.begin_with_step(job("for good")).await;
    queue.end(&first, End::given_up("no")).await;
    queue.control(Command::Restart(strings(&["for good"])), 1).await;
    let [second] = queue.take(["for good"]).await;
    plain.cancel(&["for good"], 1).await;
    plain.store_step(&second, Hold::Cancelled).await;
    queue.end(&second, End::GivenBack).await;
    queue.compensate("for good").await;
}

async fn a_running_job_compensates_unless_it_succeeds(queue: Queue) {
    for (id, end) in unsuccessful_ends() {
        let first = queue.begin_with_step(job(id)).await;
        queue.compensating().cancel(&[id], 1).await;
        queue.expect_overruled(&first, end.clone(), Some(Hold::Cancelled)).await;
        queue.expect_overruled(&first, end, Some(Hold::Lost)).await;
        queue.compensate(id).await;
    }
    let first = queue.begin_with_step(job("a")).await;
    queue.compensating().cancel(&["a"], 1).await;
    queue.expect_overruled(&first, End::Finished, None).await;
    queue.expect_states(&[("a", Succeeded)]).await;
    queue.expect_counts([0; 4]).await;
}

async fn a_job_that_compensates_keeps_its_place(queue: Queue) {
    let queue = queue.compensating();
    let second = queue.begin_with_step(keyed("second")).await;
    queue.end(&second, End::given_up("no")).await;
    let head = queue.begin_with_step(keyed("head")).await;
    queue.end(&head, End::sleeping(HOUR)).await;
    queue.retry(&["second"]).await;
    queue.push(keyed("last")).await;
    queue.cancel(&["second"], 1).await;
    queue.expect_idle().await;
    queue.expect_wakeup("a cancellation", Box::pin(queue.cancel(&["head"], 1))).await;
    queue.expect_counts([3, 0, 0, 0]).await;
    queue.compensate("head").await;
    queue.compensate("second").await;
    queue.finish_in_order(&["last"]).await;
}

async fn a_dead_job_compensates_at_the_end_of_its_key(queue: Queue) {
    let first = queue.compensating().begin_with_step(keyed("a")).await;
    queue.end(&first, End::given_up("no")).await;
    queue.push(keyed("before")).await;
    queue.cancel(&["a"], 1).await;
    queue.expect_counts([2, 0, 0, 0]).await;
    let [before] = queue.take_all(["before"]).await;
    queue.end(&before, End::Finished).await;
    queue.compensate("a").await;
}

async fn compensation_is_retried_and_may_die(queue: Queue) {
    queue.start_compensation("a").await;
    queue.cancel(&["a"], 0).await;
    let mut attempt = queue.take_compensation("a", 1).await;
    queue.cancel(&["a"], 0).await;
    queue.update(Update::new(start(&attempt)), Hold::Cancelled).await;
    for (end, next) in
        [(End::GivenBack, 1), (End::failed("no", queue.delay), 2), (End::snoozed(queue.delay), 2)]
    {
        queue.expect_overruled(&attempt, end, None).await;
        queue.cancel(&["a"], 0).await;
        queue.outlast(queue.delay).await;
        attempt = queue.take_compensation("a", next).await;
    }
    queue.expect_overruled(&attempt, End::given_up("no"), None).await;
    queue.cancel(&["a"], 0).await;
    let record = queue.record("a").await;
    queue.expect("(state, is_cancelling)", (record.state, record.is_cancelling), (Dead, true));
    queue.expect("the requeued jobs", queue.retry(&["a"]).await, 1);
    queue.compensate("a").await;
}

async fn a_removed_job_does_not_compensate(queue: Queue) {
    let queue = queue.compensating();
    let ids = ["sleeping", "dead", "running", "cancelled", "compensating"];
    let mut attempts = Vec::new();
    for id in &ids[..4] {
        attempts.push(queue.begin_with_step(job(id)).await);
    }
    queue.end(&attempts[0], End::sleeping(HOUR)).await;
    queue.end(&attempts[1], End::given_up("no")).await;
    queue.cancel(&["cancelled"], 1).await;
    queue.start_compensation("compensating").await;
    queue.control(Command::RemoveDead(strings(&["dead"])), 1).await;
    queue.expect("the removed jobs", queue.remove(&ids).await, 4);
    queue.cancel(&ids, 0).await;
    let outcomes = attempts[2..].iter().map(|job| ended(job, End::GivenBack));
    queue.expect_take(outcomes.collect(), 1, &[]).await;
    queue.expect_states(&ids.map(|id| (id, Cancelled))).await;
}

async fn a_successor_waits_for_compensation(queue: Queue) {
    queue.start_compensation("a").await;
    queue.push(replacing(keyed("a"), "dropped")).await;
    queue.cancel(&["a"], 0).await;
    queue.expect("`has_successor`", queue.record("a").await.has_successor, false);
    queue.push_all(vec![replacing(keyed("a"), "new"), keyed("behind")]).await;
    let attempt = queue.take_compensation("a", 1).await;
    let next = queue.expect_take(vec![ended(&attempt, End::Finished)], 2, &["a"]).await.remove(0);
    queue.expect(
        "(payload, is_cancelled)",
        (&next.payload[..], next.is_cancelled),
        (b"new", false),
    );
}

async fn a_job_that_compensates_is_not_displaced(queue: Queue) {
    let first = queue.compensating().begin_with_step(job("a")).await;
    queue.end(&first, End::failed("no", HOUR)).await;
    queue.displace(&["a"], 1).await;
    queue.cancel(&["a"], 1).await;
    let attempt = queue.take_compensation("a", 1).await;
    queue.expect("`is_displaced`", attempt.is_displaced, false);
    queue.end(&attempt, End::failed("no", HOUR)).await;
    queue.displace(&["a"], 0).await;
    queue.expect_states(&[("a", Delayed)]).await;
}

async fn a_replacement_is_neither_flagged_nor_cancelled(queue: Queue) {
    queue.start_compensation("a").await;
    let attempt = queue.take_compensation("a", 1).await;
    queue.end(&attempt, End::given_up("no")).await;
    // After a restart, the job has not started, so it is replaced in place.
    queue.control(Command::Restart(strings(&["a"])), 1).await;
    queue.expect("`is_cancelling` after a restart", queue.record("a").await.is_cancelling, true);
    let replacement = queue.begin_with_step(replacing(keyed("a"), "new")).await;
    queue.expect("`is_cancelled` of a replacement", replacement.is_cancelled, false);
    queue.end(&replacement, End::sleeping(HOUR)).await;
    queue.cancel(&["a"], 1).await;
    queue.expect_states(&[("a", Cancelled)]).await;
}
