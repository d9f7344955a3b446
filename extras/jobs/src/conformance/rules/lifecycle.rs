//! Reasons for delays, overruled outcomes, displaced jobs, quotas and limits.

use std::time::Duration;

use super::queue::{
    Queue, delayed, ended, job, keyed, replacing, start, strings, unsuccessful_ends,
};
use crate::conformance::HOUR;
use crate::store::DelayReason::{AwaitingRetry, Scheduled, Sleeping, Snoozed};
use crate::store::JobState::{Cancelled, Dead, Delayed, Running, Succeeded, Unknown, Waiting};
use crate::store::Priority::{High, Low, Normal};
use crate::store::{
    Command, DelayReason, Detail, End, Filter, GroupQuery, GroupRate, Hold, NewJob, Started, Update,
};

rules![
    reads_do_the_upkeep_that_is_due,
    workers_learn_whether_a_job_was_postponed,
    a_delayed_job_has_a_reason,
    ignored_outcomes_are_reported,
    outcomes_of_cancelled_jobs_are_reported,
    only_jobs_that_await_a_retry_are_displaced,
    a_displaced_job_is_marked_until_it_runs_as_usual,
    only_dead_jobs_are_removed_as_dead,
    reads_and_commands_apply_no_limits,
    only_takes_evict_results,
    reads_do_not_reset_a_rate,
    quotas_limit_overdue_priorities,
    quotas_only_apply_while_a_higher_priority_has_a_job,
];

impl Queue {
    /// Delays a job for each reason, and returns their ids and reasons.
    pub(super) async fn delay_for_each_reason(&self) -> [(&'static str, DelayReason); 5] {
        self.run(job("failed"), End::failed("no", HOUR)).await;
        self.run(job("postponed"), End::postponed("no", HOUR)).await;
        self.run(job("snoozed"), End::snoozed(HOUR)).await;
        self.run(job("sleeping"), End::sleeping(HOUR)).await;
        self.push(delayed(job("scheduled"), HOUR)).await;
        [
            ("failed", AwaitingRetry),
            ("postponed", AwaitingRetry),
            ("snoozed", Snoozed),
            ("sleeping", Sleeping),
            ("scheduled", Scheduled),
        ]
    }

    pub(super) async fn displace(&self, ids: &[&str], expected: usize) {
        self.control(Command::Displace(strings(ids)), expected).await;
    }

    /// Takes a job, and asserts whether its record and its attempt are marked as displaced.
    async fn take_displaced(&self, id: &str, expected: bool) -> Started {
        self.expect("`is_displaced` of a record", self.record(id).await.is_displaced, expected);
        let [attempt] = self.take_all([id]).await;
        self.expect("`is_displaced` of an attempt", attempt.is_displaced, expected);
        attempt
    }

    /// Makes every call that is not a push, a take or an update. It removes the job `spare`.
    async fn read_and_command(&self) {
        self.counts().await;
        self.find(&["spare"], Detail::Full).await;
        self.list(&Filter::State(Succeeded), None, 10).await;
        self.ok(self.store.dead(&self.info, 0, 10).await);
        self.retry(&["unknown"]).await;
        self.control(Command::Pause, 1).await;
        self.control(Command::Resume, 1).await;
        self.cancel(&["unknown"], 0).await;
        self.expect("the removed jobs", self.remove(&["spare"]).await, 1);
        self.groups(GroupQuery::Busiest(10)).await;
    }
}

async fn reads_do_the_upkeep_that_is_due(queue: Queue) {
    queue.run(NewJob { remember: queue.delay, ..job("forgotten") }, End::Finished).await;
    queue.push_all(vec![job("expired"), job("cancelled")]).await;
    queue.with_short_lease().take(["expired", "cancelled"]).await;
    queue.cancel(&["cancelled"], 1).await;
    queue.push(delayed(job("due"), queue.delay)).await;
    queue.outlast(queue.lease.max(queue.delay)).await;
    queue.expect_counts([2, 0, 0, 0]).await;
    queue.expect_states(&[("expired", Waiting), ("due", Waiting)]).await;
    queue.expect_states(&[("cancelled", Cancelled), ("forgotten", Unknown)]).await;
}

async fn workers_learn_whether_a_job_was_postponed(queue: Queue) {
    let delay = queue.delay;
    let mut attempt = queue.begin(job("a")).await;
    queue.expect("`was_postponed` without an error", attempt.was_postponed, None);
    for (end, expected) in [
        (End::snoozed(delay), None),
        (End::postponed("same text", delay), Some(true)),
        (End::GivenBack, Some(true)),
        (End::sleeping(delay), Some(true)),
        (End::failed("same text", delay), Some(false)),
        (End::postponed("same text", delay), Some(true)),
        (End::given_up("same text"), Some(false)),
    ] {
        let what = format!("`was_postponed` after {end:?}");
        queue.end(&attempt, end).await;
        queue.retry(&["a"]).await;
        queue.outlast(delay).await;
        [attempt] = queue.take(["a"]).await;
        queue.expect(&what, attempt.was_postponed, expected);
    }
    queue.end(&attempt, End::postponed("no", HOUR)).await;
    let replacement = queue.begin(replacing(job("a"), "new")).await;
    queue.expect("`was_postponed` of a replacement", replacement.was_postponed, None);
}

async fn a_delayed_job_has_a_reason(queue: Queue) {
    let expected = queue.delay_for_each_reason().await;
    let page = queue.ok(queue.store.list(&queue.info, Filter::State(Delayed), None, 10).await);
    let mut records = queue.find(&expected.map(|(id, _)| id), Detail::Summary).await;
    records.extend(page.jobs);
    for record in records {
        let reason = expected.iter().find(|(id, _)| *id == record.id).map(|(_, reason)| *reason);
        queue.expect(&format!("the reason of {:?}", record.id), record.delay_reason, reason);
    }
    for id in ["failed", "sleeping"] {
        queue.push(replacing(delayed(job(id), HOUR), "new")).await;
        let reason = queue.record(id).await.delay_reason;
        queue.expect("the reason of a replacement", reason, Some(Scheduled));
    }

    queue.run(job("a"), End::failed("no", queue.delay)).await;
    queue.outlast(queue.delay).await;
    queue.expect("the reason of a due job", queue.record("a").await.delay_reason, None);
    let [second] = queue.take(["a"]).await;
    queue.expect("the reason of a running job", queue.record("a").await.delay_reason, None);
    queue.end(&second, End::snoozed(HOUR)).await;
    queue.expect("the latest reason", queue.record("a").await.delay_reason, Some(Snoozed));
}

async fn ignored_outcomes_are_reported(queue: Queue) {
    let first = queue.begin(job("a")).await;
    queue.expect_overruled(&first, End::GivenBack, None).await;
    let [second] = queue.take(["a"]).await;
    let unknown = Started::new(second.fence + 1_000, "unknown", []);
    let outcomes = [&first, &second, &unknown].map(|job| ended(job, End::given_up("no")));
    let mut overruled = queue.try_take(outcomes.into(), 0).await.overruled;
    overruled.sort_by_key(|(fence, _)| *fence);
    let expected = vec![(first.fence, Hold::Lost), (unknown.fence, Hold::Lost)];
    queue.expect("the overruled outcomes", overruled, expected);
    queue.expect_overruled(&second, End::Finished, Some(Hold::Lost)).await;
    queue.expect_states(&[("a", Dead)]).await;
}

async fn outcomes_of_cancelled_jobs_are_reported(queue: Queue) {
    let unsuccessful = unsuccessful_ends().map(|(id, end)| (id, end, Some(Hold::Cancelled)));
    let successful = [("finished", End::Finished, None), ("succeeded", End::succeeded(""), None)];
    for (id, end, expected) in unsuccessful.into_iter().chain(successful) {
        let attempt = queue.begin(job(id)).await;
        queue.cancel(&[id], 1).await;
        queue.expect_overruled(&attempt, end, expected).await;
    }
    // Both reasons describe the outcome of a removed job.
    let attempt = queue.begin(job("removed")).await;
    queue.remove(&["removed"]).await;
    let overruled = queue.try_take(vec![ended(&attempt, End::Finished)], 0).await.overruled;
    let is_reported =
        matches!(overruled[..], [(fence, Hold::Cancelled | Hold::Lost)] if fence == attempt.fence);
    queue.expect(&format!("whether {overruled:?} reports a removed job"), is_reported, true);
}

async fn only_jobs_that_await_a_retry_are_displaced(queue: Queue) {
    let mut ids = queue.delay_for_each_reason().await.map(|(id, _)| id).to_vec();
    queue.run(job("dead"), End::given_up("no")).await;
    queue.run(job("done"), End::Finished).await;
    queue.begin(job("running")).await;
    queue.run(job("due"), End::failed("no", queue.delay)).await;
    queue.outlast(queue.delay).await;
    ids.extend(["dead", "done", "running", "due", "unknown"]);
    queue.displace(&[&ids[..], &["failed"]].concat(), 2).await;
    let records = queue.find(&ids, Detail::Summary).await;
    let displaced = records.iter().filter(|job| job.is_displaced).map(|job| (&*job.id, job.state));
    let expected = vec![("failed", Waiting), ("postponed", Waiting)];
    queue.expect("the displaced jobs", displaced.collect(), expected);
    queue.expect_counts([3, 1, 3, 1]).await;
}

async fn a_displaced_job_is_marked_until_it_runs_as_usual(queue: Queue) {
    queue.run(keyed("a"), End::failed("no", HOUR)).await;
    queue.push(keyed("behind")).await;
    queue.expect_wakeup("a displacement", Box::pin(queue.displace(&["a"], 1))).await;
    let mut attempt = queue.take_displaced("a", true).await;
    let found = (attempt.attempt, attempt.last_error.as_deref());
    queue.expect("(attempt, last_error)", found, (2, Some("no")));
    queue.cancel(&["behind"], 1).await;
    for (end, stays) in [
        (End::GivenBack, true),
        (End::postponed("no", queue.delay), true),
        (End::failed("no", queue.delay), false),
        (End::snoozed(queue.delay), false),
    ] {
        queue.end(&attempt, end).await;
        queue.outlast(queue.delay).await;
        attempt = queue.take_displaced("a", stays).await;
        queue.end(&attempt, End::failed("no", HOUR)).await;
        queue.displace(&["a"], 1).await;
        attempt = queue.take_displaced("a", true).await;
    }
    queue.end(&attempt, End::given_up("no")).await;
    let record = queue.record("a").await;
    queue.expect("(state, is_displaced)", (record.state, record.is_displaced), (Dead, true));
    queue.retry(&["a"]).await;
    queue.take_displaced("a", false).await;
}

async fn only_dead_jobs_are_removed_as_dead(queue: Queue) {
    queue.run(job("dead"), End::given_up("no")).await;
    queue.run(job("done"), End::Finished).await;
    queue.run(job("failed"), End::failed("no", HOUR)).await;
    queue.begin(job("running")).await;
    queue.run(job("requeued"), End::given_up("no")).await;
    queue.retry(&["requeued"]).await;
    let ids = ["dead", "done", "failed", "running", "requeued", "unknown", "dead"];
    queue.control(Command::RemoveDead(strings(&ids)), 1).await;
    let states = [Cancelled, Succeeded, Delayed, Running, Waiting, Unknown];
    queue.expect_states(&ids.into_iter().zip(states).collect::<Vec<_>>()).await;
    queue.expect_counts([1, 1, 1, 0]).await;
}

async fn reads_and_commands_apply_no_limits(queue: Queue) {
    queue.run(job("a"), End::succeeded("result")).await;
    queue.push(job("spare")).await;
    let strict = queue.with(|info| (info.max_remembered, info.max_result_bytes) = (0, 0));
    strict.read_and_command().await;
    queue.expect("the remembered ids", strict.counts().await.remembered, 2);
    queue.expect("the result", strict.record("a").await.result, Some(b"result".to_vec()));
    strict.expect_idle().await;
    queue.expect_states(&[("a", Unknown), ("spare", Unknown)]).await;
}

async fn only_takes_evict_results(queue: Queue) {
    queue.run(job("a"), End::succeeded("result")).await;
    let attempt = queue.begin(job("running")).await;
    let strict = queue.with(|info| info.max_result_bytes = 1);
    strict.push(delayed(job("b"), HOUR)).await;
    strict.push_all(vec![delayed(job("c"), HOUR)]).await;
    strict.update(Update::new(start(&attempt)), Hold::Held).await;
    strict.renew(&attempt).await;
    queue.expect("evicted before a take", queue.record("a").await.is_result_evicted, false);
    strict.expect_idle().await;
    queue.expect("evicted after a take", queue.record("a").await.is_result_evicted, true);
}

async fn reads_do_not_reset_a_rate(queue: Queue) {
    let rate = GroupRate { interval: HOUR, burst: 2 };
    let rated = queue.with_limits(|limits| limits.rate_per_group = Some(rate));
    let member = |id| NewJob { group: Some("group".to_owned()), ..job(id) };
    rated.run(member("a"), End::Finished).await;
    // The group has no jobs after this removal, and the caller doesn't know its rate.
    rated.push(member("spare")).await;
    queue.read_and_command().await;
    queue.group("group").await;
    rated.push_all(["b", "c", "d"].map(member).into()).await;
    rated.take_all(["b"]).await;
}

async fn quotas_limit_overdue_priorities(queue: Queue) {
    let queue = with_overdue_jobs(&queue, &["l1", "l2", "l3", "n1", "n2", "n3"]).await;
    queue.push_all(["h1", "h2", "h3", "h4", "h5", "h6", "h7"].map(ranked).into()).await;
    with_quotas(&queue, 0, 0).take(["h1", "h2"]).await;
    with_quotas(&queue, 0, 1).take(["l1", "h3", "h4"]).await;
    // Each take has the whole quota.
    let taken = with_quotas(&queue, 2, 1).take(["n1", "l2", "h5", "n2", "h6"]).await;
    queue.expect("the priority", taken[1].priority, Low);
    let next_due = with_quotas(&queue, 0, 0).try_take(Vec::new(), 1).await.next_due;
    queue.expect("`next_due` while a job is ready", next_due, Some(Duration::ZERO));
}

async fn quotas_only_apply_while_a_higher_priority_has_a_job(queue: Queue) {
    let queue = with_overdue_jobs(&queue, &["l1", "l2", "n1", "n2"]).await;
    queue.control(Command::PauseGroup("paused".to_owned()), 1).await;
    queue.push(NewJob { group: Some("paused".to_owned()), ..ranked("h1") }).await;
    with_quotas(&queue, 0, 0).take_all(["n1", "n2", "l1", "l2"]).await;
}

/// A job whose priority starts with the first letter of its id.
fn ranked(id: &str) -> NewJob {
    let priority = match &id[..1] {
        "h" => High,
        "l" => Low,
        _ => Normal,
    };
    NewJob { priority, ..job(id) }
}

/// Pushes jobs and waits until they are overdue.
async fn with_overdue_jobs(queue: &Queue, ids: &[&str]) -> Queue {
    queue.push_all(ids.iter().map(|id| ranked(id)).collect()).await;
    queue.outlast(queue.delay).await;
    queue.with_limits(|limits| limits.max_priority_wait = queue.delay)
}

fn with_quotas(queue: &Queue, normal: u64, low: u64) -> Queue {
    queue.with(|info| {
        info.set_overdue_quota(Normal, normal);
        info.set_overdue_quota(Low, low);
    })
}
