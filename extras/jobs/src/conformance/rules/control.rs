//! Updates, outcomes, cancellations and pauses.

use std::time::{Duration, SystemTime};

use super::queue::{Queue, ended, job, keyed, start};
use crate::conformance::HOUR;
use crate::store::JobState::{Cancelled, Delayed, Running, Succeeded, Waiting};
use crate::store::{Command, End, Hold, NewJob, Update};

rules![
    only_some_updates_renew_a_lease,
    a_cancelled_job_ends_with_its_lease,
    progress_outlives_its_attempt,
    snoozes_cost_no_attempt,
    a_snoozed_job_keeps_its_key,
    jobs_that_are_not_running_are_cancelled_immediately,
    a_running_job_is_cancelled_unless_it_succeeds,
    a_pause_only_stops_takes,
    whatever_frees_a_job_ends_a_wait,
    a_take_reports_when_to_ask_again,
    due_times_may_be_in_the_past_or_far_ahead,
    a_backlog_of_due_jobs_keeps_its_order,
];

async fn only_some_updates_renew_a_lease(queue: Queue) {
    let (short, lease) = (queue.with_short_lease(), queue.lease);
    let began = queue.now();
    queue.push_all(vec![job("asks"), job("renews")]).await;
    let [asks, renews] = short.take(["asks", "renews"]).await;
    let updates =
        vec![Update { renews: false, ..Update::new(start(&asks)) }, Update::new(start(&renews))];
    // This call has the long lease.
    let replies = queue.ok(queue.store.update(&queue.info, updates).await);
    if !queue.is_within(began, lease) {
        return;
    }
    queue.expect("the replies", replies, vec![Hold::Held; 2]);
    queue.outlast(lease).await;
    queue.take_all(["asks"]).await;
    queue.update(Update { renews: false, ..Update::new(start(&asks)) }, Hold::Lost).await;
}

async fn a_cancelled_job_ends_with_its_lease(queue: Queue) {
    queue.push_all(vec![keyed("a"), keyed("b")]).await;
    let [a] = queue.with_short_lease().take(["a"]).await;
    queue.cancel(&["a"], 1).await;
    queue.outlast(queue.lease).await;
    queue.take_all(["b"]).await;
    queue.update(Update::new(start(&a)), Hold::Lost).await;
    queue.end(&a, End::Finished).await;
    queue.expect_states(&[("a", Cancelled)]).await;
}

async fn progress_outlives_its_attempt(queue: Queue) {
    let report = |job, progress| Update { progress, ..Update::new(start(job)) };
    let first = queue.begin(job("a")).await;
    queue.expect("the progress of a new job", queue.record("a").await.progress, None);
    queue.update(report(&first, Some(0)), Hold::Held).await;
    queue.expect("the progress", queue.record("a").await.progress, Some(0));
    queue.update(report(&first, Some(400_000)), Hold::Held).await;
    let second = queue.expect_take(vec![ended(&first, End::GivenBack)], 1, &["a"]).await;
    queue.update(report(&second[0], None), Hold::Held).await;
    queue.update(report(&first, Some(1_000_000)), Hold::Lost).await;
    queue.expect("the progress", queue.record("a").await.progress, Some(400_000));
}

async fn snoozes_cost_no_attempt(queue: Queue) {
    let delay = queue.delay;
    let mut attempt = queue.begin(job("a")).await;
    for (end, error) in [
        (End::failed("failed\0", delay), "failed\0"),
        (End::snoozed(delay), "failed\0"),
        (End::postponed("postponed", delay), "postponed"),
    ] {
        queue.end(&attempt, end).await;
        queue.outlast(delay).await;
        [attempt] = queue.take(["a"]).await;
        let found = (attempt.attempt, attempt.last_error.as_deref(), attempt.was_interrupted);
        queue.expect("(attempt, last_error, was_interrupted)", found, (2, Some(error), false));
    }
}

async fn a_snoozed_job_keeps_its_key(queue: Queue) {
    queue.run(keyed("a"), End::snoozed(Duration::MAX)).await;
    queue.push(keyed("b")).await;
    queue.expect_idle().await;
    queue.expect_states(&[("a", Delayed), ("b", Waiting)]).await;
    queue.cancel(&["a"], 1).await;
    queue.take_all(["b"]).await;
}

async fn jobs_that_are_not_running_are_cancelled_immediately(queue: Queue) {
    queue.run(job("done"), End::Finished).await;
    queue.run(job("dead"), End::given_up("no")).await;
    let delayed = NewJob { delay: HOUR, ..job("delayed") };
    queue.push_all(vec![delayed, keyed("head"), keyed("behind"), keyed("last")]).await;
    queue.cancel(&["behind", "head", "head", "delayed", "dead", "done", "unknown"], 4).await;
    queue.expect_states(&["head", "behind", "delayed", "dead"].map(|id| (id, Cancelled))).await;
    queue.expect_states(&[("done", Succeeded)]).await;
    let pushed = queue.try_push(job("head")).await;
    queue.expect("a push of a cancelled id", (pushed.is_new, pushed.state), (false, Cancelled));
    queue.expect_counts([1, 0, 0, 0]).await;
    queue.take_all(["last"]).await;
}

async fn a_running_job_is_cancelled_unless_it_succeeds(queue: Queue) {
    let ends = [
        ("finished", End::Finished, Succeeded),
        ("succeeded", End::succeeded("result"), Succeeded),
        ("failed", End::failed("no", HOUR), Cancelled),
        ("given up", End::given_up("no"), Cancelled),
        ("released", End::GivenBack, Cancelled),
        ("postponed", End::postponed("no", HOUR), Cancelled),
        ("snoozed", End::snoozed(HOUR), Cancelled),
    ];
    queue.push_all(ends.iter().map(|(id, ..)| keyed(id)).chain([keyed("last")]).collect()).await;
    let mut outcomes = Vec::new();
    for (id, end, _) in &ends {
        let attempt = queue.expect_take(outcomes, 2, &[id]).await.remove(0);
        queue.cancel(&[id], 1).await;
        outcomes = vec![ended(&attempt, end.clone())];
    }
    let last = queue.expect_take(outcomes, 2, &["last"]).await.remove(0);
    queue.expect_states(&ends.map(|(id, _, state)| (id, state))).await;

    queue.push(keyed("behind")).await;
    queue.cancel(&["last"], 1).await;
    queue.cancel(&["last"], 0).await;
    queue.update(Update::new(start(&last)), Hold::Cancelled).await;
    queue.update(Update { renews: false, ..Update::new(start(&last)) }, Hold::Cancelled).await;
    queue.expect("whether a cancelled attempt holds its job", queue.renew(&last).await, true);
    let record = queue.record("last").await;
    queue.expect("(state, is_cancelling)", (record.state, record.is_cancelling), (Running, true));
    queue.expect_idle().await;
}

async fn a_pause_only_stops_takes(queue: Queue) {
    queue.control(Command::Resume, 0).await;
    queue.control(Command::Pause, 1).await;
    queue.control(Command::Pause, 0).await;
    let pushed = queue.push(job("a")).await;
    queue.expect("`is_paused` after a push", pushed.counts.is_paused, true);
    queue.expect("`is_paused` after a take", queue.expect_idle().await.counts.is_paused, true);
    queue.sibling(" other").begin(job("a")).await;
    queue.control(Command::Resume, 1).await;
    let [a] = queue.take(["a"]).await;

    queue.control(Command::Pause, 1).await;
    queue.push(job("b")).await;
    queue.update(Update::new(start(&a)), Hold::Held).await;
    queue.expect_take(vec![ended(&a, End::Finished)], 1, &[]).await;
    queue.expect_counts([1, 0, 0, 0]).await;
    queue.expect_wakeup("a resumption", Box::pin(queue.control(Command::Resume, 1))).await;
    queue.expect("`is_paused`", queue.counts().await.is_paused, false);
    queue.take_all(["b"]).await;
}

async fn whatever_frees_a_job_ends_a_wait(queue: Queue) {
    let a = queue.begin(keyed("a")).await;
    queue.expect_wakeup("a release", Box::pin(queue.end(&a, End::GivenBack))).await;
    let [a] = queue.take(["a"]).await;
    queue.push_all(vec![keyed("b"), keyed("c")]).await;
    queue
        .expect_wakeup("the end of a key's job", Box::pin(queue.end(&a, End::given_up("no"))))
        .await;
    let [b] = queue.take(["b"]).await;
    queue.end(&b, End::failed("no", HOUR)).await;
    queue.expect_wakeup("a cancellation that frees a key", Box::pin(queue.cancel(&["b"], 1))).await;
    queue.finish_in_order(&["c"]).await;
    let retry = async { queue.expect("the requeued jobs", queue.retry(&["a"]).await, 1) };
    queue.expect_wakeup("a retry", Box::pin(retry)).await;
}

async fn a_take_reports_when_to_ask_again(queue: Queue) {
    let is_too_late = |next_due: Option<Duration>, period| next_due > Some(period + HOUR / 60);
    queue.push(NewJob { delay: 2 * HOUR, ..job("delayed") }).await;
    let next_due = queue.expect_idle().await.next_due;
    queue.expect("whether `next_due` misses a delay", is_too_late(next_due, 2 * HOUR), false);
    queue.push_all(vec![job("a"), job("b")]).await;
    let next_due = queue.try_take(Vec::new(), 1).await.next_due;
    queue.expect("`next_due` while a job is ready", next_due, Some(Duration::ZERO));
    queue.take(["b"]).await;
    let next_due = queue.expect_idle().await.next_due;
    queue.expect("whether `next_due` misses a lease", is_too_late(next_due, HOUR), false);
}

async fn due_times_may_be_in_the_past_or_far_ahead(queue: Queue) {
    let ahead = HOUR * 24 * 365 * 20_000;
    let far = NewJob { at: Some(SystemTime::UNIX_EPOCH + ahead), delay: ahead, ..keyed("far") };
    let past = |id| NewJob { at: Some(SystemTime::UNIX_EPOCH + HOUR), ..keyed(id) };
    queue.push_all(vec![far, past("b"), past("a")]).await;
    queue.finish_in_order(&["b", "a"]).await;
    queue.expect_counts([0, 0, 1, 0]).await;
}

/// More jobs come due together than a store is likely to move in one call.
async fn a_backlog_of_due_jobs_keeps_its_order(queue: Queue) {
    const JOBS: usize = 140;
    let ids: Vec<String> = (0..JOBS).map(|id| id.to_string()).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    queue.push_all(ids.iter().map(|id| NewJob { delay: queue.delay, ..keyed(id) }).collect()).await;
    queue.outlast(queue.delay).await;
    let pushed = queue.push(keyed("after")).await;
    let found = (pushed.counts.waiting, pushed.counts.delayed);
    queue.expect("(waiting, delayed)", found, (JOBS as u64 + 1, 0));
    queue.expect("the removed jobs", queue.remove(&ids[1..JOBS - 1]).await, JOBS - 2);
    queue.finish_in_order(&[ids[0], ids[JOBS - 1], "after"]).await;
}
