//! Running delayed jobs now, histories, and times of death.

use super::basic::large_value;
use super::queue::{Queue, delayed, job, keyed, replacing, start, strings};
use crate::conformance::{HOUR, ROUNDING};
use crate::store::DelayReason::{AwaitingRetry, Scheduled, Sleeping, Snoozed};
use crate::store::JobState::{Delayed, Waiting};
use crate::store::{Command, Detail, End, Hold, NewJob, Started, Update};

rules![
    a_dead_job_has_a_time_of_death,
    only_delayed_jobs_run_now,
    jobs_run_now_for_one_reason,
    a_job_that_runs_now_keeps_its_attempts_and_its_place,
    a_scheduled_job_joins_its_key_when_it_runs_now,
    running_now_respects_pauses_and_caps,
    a_sleeping_job_is_woken_until_it_is_snoozed,
    a_step_or_compensation_clears_the_woken_mark,
    an_outcome_replaces_the_history,
    the_history_ends_with_its_job,
];

impl Queue {
    async fn run_now(&self, ids: &[&str], expected: usize) {
        self.control(Command::RunNow(strings(ids), None), expected).await;
    }

    /// Reports an outcome, and takes the job again without waiting.
    async fn rerun(&self, attempt: &Started, end: End) -> Started {
        self.end(attempt, end).await;
        let ids = vec![attempt.id.clone()];
        self.ok(self.store.control(&self.info, Command::RunNow(ids, None)).await);
        self.retry(&[&attempt.id]).await;
        let [next] = self.take_all([&attempt.id]).await;
        next
    }
}

async fn a_dead_job_has_a_time_of_death(queue: Queue) {
    let mut attempt = queue.begin(job("a")).await;
    for _ in 0..2 {
        queue.expect("`dead_for` of a running job", queue.record("a").await.dead_for, None);
        queue.outlast(queue.delay).await;
        let began = queue.now();
        queue.end(&attempt, End::given_up("no")).await;
        queue.outlast(queue.delay).await;
        let found = queue.find(&["a"], Detail::Summary).await.remove(0).dead_for;
        let range = queue.delay..=(queue.now() - began) + queue.delay / 4 + ROUNDING;
        let is_right = found.is_some_and(|found| range.contains(&found));
        queue.expect(&format!("whether `dead_for`, {found:?}, is in {range:?}"), is_right, true);
        queue.retry(&["a"]).await;
        [attempt] = queue.take(["a"]).await;
    }
}

async fn only_delayed_jobs_run_now(queue: Queue) {
    queue.delay_for_each_reason().await;
    queue.run(job("dead"), End::given_up("no")).await;
    queue.run(job("done"), End::Finished).await;
    queue.begin(job("running")).await;
    queue.push(delayed(job("due"), queue.delay)).await;
    queue.outlast(queue.delay).await;
    queue.run_now(&["dead", "done", "running", "due", "unknown"], 0).await;
    queue.take_all(["due"]).await;
    let ids = ["sleeping", "scheduled", "failed", "snoozed", "postponed"];
    queue.run_now(&[&ids[..], &["failed"]].concat(), 5).await;
    queue.expect_counts([5, 2, 0, 1]).await;
    let marks = queue.take_all(ids).await.map(|job| (job.is_woken, job.is_displaced));
    queue.expect("(is_woken, is_displaced)", marks, ids.map(|id| (id == "sleeping", false)));
}

async fn jobs_run_now_for_one_reason(queue: Queue) {
    let jobs = queue.delay_for_each_reason().await;
    let ids = jobs.map(|(id, _)| id);
    for reason in [Snoozed, AwaitingRetry, Scheduled, Sleeping] {
        let matching = jobs.iter().filter(|job| job.1 == reason);
        let expected: Vec<_> = matching.map(|(id, _)| *id).collect();
        queue.control(Command::RunNow(strings(&ids), Some(reason)), expected.len()).await;
        queue.expect_take(Vec::new(), ids.len(), &expected).await;
    }
}

async fn a_job_that_runs_now_keeps_its_attempts_and_its_place(queue: Queue) {
    let first = queue.begin(keyed("a")).await;
    queue.store_step(&first, Hold::Held).await;
    queue.end(&first, End::failed("no", HOUR)).await;
    queue.push(keyed("behind")).await;
    queue.expect_wakeup("running a job now", Box::pin(queue.run_now(&["a"], 1))).await;
    let [second] = queue.take_all(["a"]).await;
    let found = (second.attempt, second.last_error.as_deref(), second.steps.len(), second.is_woken);
    let expected = (2, Some("no"), 1, false);
    queue.expect("(attempt, last_error, steps, is_woken)", found, expected);
    queue.expect("the push time", second.pushed_at, first.pushed_at);
}

async fn a_scheduled_job_joins_its_key_when_it_runs_now(queue: Queue) {
    queue.push_all(["a", "b", "c"].map(|id| delayed(keyed(id), HOUR)).into()).await;
    let head = queue.begin(keyed("head")).await;
    queue.push(keyed("before")).await;
    queue.run_now(&["c", "a"], 2).await;
    queue.push(keyed("behind")).await;
    queue.expect_states(&[("a", Waiting), ("b", Delayed)]).await;
    queue.expect_idle().await;
    queue.end(&head, End::Finished).await;
    queue.finish_in_order(&["before", "c", "a", "behind"]).await;
}

async fn running_now_respects_pauses_and_caps(queue: Queue) {
    let queue = queue.with_limits(|limits| limits.max_running_per_group = Some(1));
    let member = |id: &str| NewJob { group: Some(id[..1].to_owned()), ..job(id) };
    queue.run(member("a1"), End::failed("no", HOUR)).await;
    queue.begin(member("a2")).await;
    queue.push(delayed(member("b1"), HOUR)).await;
    queue.control(Command::PauseGroup("b".to_owned()), 1).await;
    queue.run_now(&["a1", "b1"], 2).await;
    queue.expect_idle().await;
    for name in ["a", "b"] {
        let group = queue.group(name).await;
        queue.expect("(waiting, delayed)", (group.waiting, group.delayed), (1, 0));
    }
}

async fn a_sleeping_job_is_woken_until_it_is_snoozed(queue: Queue) {
    let mut attempt = queue.begin(job("a")).await;
    for (end, expected) in [
        (End::sleeping(HOUR), true),
        (End::GivenBack, true),
        (End::failed("no", HOUR), true),
        (End::postponed("no", HOUR), true),
        (End::given_up("no"), true),
        (End::snoozed(HOUR), false),
        (End::sleeping(HOUR), true),
    ] {
        let what = format!("`is_woken` after {end:?}");
        queue.update(Update::new(start(&attempt)), Hold::Held).await;
        attempt = queue.rerun(&attempt, end).await;
        queue.expect(&what, attempt.is_woken, expected);
    }
    queue.end(&attempt, End::sleeping(queue.delay)).await;
    queue.outlast(queue.delay).await;
    let [attempt] = queue.take(["a"]).await;
    queue.expect("`is_woken` after a whole sleep", attempt.is_woken, false);
}

async fn a_step_or_compensation_clears_the_woken_mark(queue: Queue) {
    let first = queue.begin_with_step(job("a")).await;
    let woken = queue.rerun(&first, End::sleeping(HOUR)).await;
    queue.store_step(&woken, Hold::Held).await;
    let next = queue.rerun(&woken, End::GivenBack).await;
    queue.expect(
        "`is_woken` before and after a step",
        (woken.is_woken, next.is_woken),
        (true, false),
    );
    queue.end(&next, End::sleeping(HOUR)).await;
    queue.run_now(&["a"], 1).await;
    queue.compensating().cancel(&["a"], 1).await;
    let [last] = queue.take(["a"]).await;
    queue.expect("(is_cancelled, is_woken)", (last.is_cancelled, last.is_woken), (true, false));
}

async fn an_outcome_replaces_the_history(queue: Queue) {
    let longest = &large_value()[..2_048];
    let first = queue.begin(job("a")).await;
    queue.expect("the history of a new job", &first.history[..], b"");
    let mut attempt = first.clone();
    for (end, history, expected) in [
        (End::failed("no", HOUR), longest, longest),
        (End::failed("no", HOUR), b"", longest),
        (End::postponed("no", HOUR), b"postponed", b"postponed"),
        (End::snoozed(HOUR), b"snoozed", b"snoozed"),
        (End::GivenBack, b"", b"snoozed"),
        (End::sleeping(HOUR), b"\0", b"\0"),
        (End::given_up("no"), b"dead", b"dead"),
    ] {
        attempt = queue.rerun(&attempt, end.with_history(history.to_vec())).await;
        queue.expect("the history of an attempt", &attempt.history[..], expected);
    }
    queue.end(&first, End::given_up("no").with_history(b"ignored".to_vec())).await;
    queue.end(&attempt, End::given_up("no")).await;
    queue.expect("the history of a dead job", &queue.record("a").await.history[..], b"dead");
    let summary = queue.find(&["a"], Detail::Summary).await.remove(0);
    queue.expect("the history in a summary", &summary.history[..], b"");
    queue.control(Command::Restart(strings(&["a"])), 1).await;
    queue.expect("the history after a restart", &queue.record("a").await.history[..], b"dead");
}

async fn the_history_ends_with_its_job(queue: Queue) {
    let snoozed = || End::snoozed(HOUR).with_history(b"old".to_vec());
    for (id, last) in [("succeeded", End::Finished), ("released", End::GivenBack)] {
        let first = queue.begin(job(id)).await;
        let second = queue.rerun(&first, snoozed()).await;
        queue.end(&second, last).await;
    }
    queue.expect("the history of an ended job", &queue.record("succeeded").await.history[..], b"");
    // This one is replaced in place.
    let replacement = queue.begin(replacing(job("released"), "new")).await;
    queue.expect("the history of a replacement", &replacement.history[..], b"");
    queue.push(replacing(job("released"), "newer")).await;
    let successor = queue.rerun(&replacement, snoozed()).await;
    queue.expect("the history of a successor", &successor.history[..], b"");
    queue.end(&successor, snoozed()).await;
    queue.cancel(&["released"], 1).await;
    queue.expect(
        "the history after a cancellation",
        queue.record("released").await.history,
        vec![],
    );
}
