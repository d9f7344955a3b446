//! Durable steps.

use super::basic::{large_value, unusual_texts};
use super::queue::{Queue, ended, job, replacing, start, strings};
use crate::store::{Command, Detail, End, Hold, Started, StoredStep, Update};

rules![
    an_attempt_that_lost_its_job_stores_no_step,
    steps_are_stored_by_name,
    a_step_resets_the_attempts,
    a_dead_job_keeps_its_steps,
    a_later_job_with_the_same_id_starts_afresh,
];

fn step(name: &str, value: &str) -> StoredStep {
    StoredStep::new(name, value)
}

fn storing(job: &Started, steps: &[StoredStep]) -> Update {
    Update { steps: steps.to_vec(), ..Update::new(start(job)) }
}

fn sorted(mut steps: Vec<StoredStep>) -> Vec<StoredStep> {
    steps.sort_by(|a, b| a.name.cmp(&b.name));
    steps
}

async fn an_attempt_that_lost_its_job_stores_no_step(queue: Queue) {
    let first = queue.with_short_lease().begin(job("a")).await;
    queue.outlast(queue.lease).await;
    let [second] = queue.take(["a"]).await;
    queue.expect("the push time", second.pushed_at, first.pushed_at);
    let late = Update { progress: Some(1), ..storing(&first, &[step("late", "")]) };
    let updates = vec![late, Update::new(start(&second))];
    let replies = queue.ok(queue.store.update(&queue.info, updates).await);
    queue.expect("the replies", replies, vec![Hold::Lost, Hold::Held]);
    queue.end(&second, End::given_up("no")).await;
    queue.update(storing(&second, &[step("after its outcome", "")]), Hold::Lost).await;
    let record = queue.record("a").await;
    let found = (record.steps, record.progress, record.attempts);
    queue.expect("(steps, progress, attempts)", found, (Vec::new(), None, 2));
}

async fn steps_are_stored_by_name(queue: Queue) {
    queue.push_all(vec![job("a"), job("a\0")]).await;
    let [first, _] = queue.take(["a", "a\0"]).await;
    let mut steps: Vec<_> = unusual_texts().iter().map(|name| step(name, name)).collect();
    queue.update(storing(&first, &steps), Hold::Held).await;
    queue.update(storing(&first, &[step("", "old cursor")]), Hold::Held).await;
    let more =
        [step("", "cursor"), step("empty", ""), StoredStep::new("binary", &large_value()[..4_096])];
    queue.update(storing(&first, &more), Hold::Held).await;
    steps.extend(more);
    let steps = sorted(steps);
    queue.expect("the steps of a record", &sorted(queue.record("a").await.steps), &steps);
    let summary = queue.find(&["a"], Detail::Summary).await.remove(0);
    queue.expect("the steps of a summary", summary.steps, Vec::new());
    queue.expect("the steps of another job", queue.record("a\0").await.steps, Vec::new());
    let second = queue.expect_take(vec![ended(&first, End::GivenBack)], 1, &["a"]).await.remove(0);
    queue.expect("the steps of the next attempt", sorted(second.steps), steps);
}

async fn a_step_resets_the_attempts(queue: Queue) {
    queue.run(job("a"), End::failed("no", queue.delay)).await;
    queue.outlast(queue.delay).await;
    let [second] = queue.take(["a"]).await;
    queue.update(Update { progress: Some(1), ..Update::new(start(&second)) }, Hold::Held).await;
    queue.expect("the attempts after progress", queue.record("a").await.attempts, 2);
    queue.update(storing(&second, &[step("charge", "")]), Hold::Held).await;
    queue.expect("the attempts after a step", queue.record("a").await.attempts, 1);
    queue.end(&second, End::snoozed(queue.delay)).await;
    // It has used no attempt now, but its step means that it has started.
    queue.push(replacing(job("a"), "new")).await;
    queue.outlast(queue.delay).await;
    let [third] = queue.take(["a"]).await;
    let found = (third.attempt, third.payload, third.steps.len());
    queue.expect("(attempt, payload, steps)", found, (1, b"a".to_vec(), 1));
}

async fn a_dead_job_keeps_its_steps(queue: Queue) {
    let steps = vec![step("charge", "7")];
    let restart = || Command::Restart(strings(&["a", "unknown"]));
    let first = queue.begin(job("a")).await;
    queue.update(Update { progress: Some(1), ..storing(&first, &steps) }, Hold::Held).await;
    queue.control(restart(), 0).await;
    queue.end(&first, End::given_up("no")).await;
    queue.expect("the steps of a dead job", &queue.record("a").await.steps, &steps);
    queue.expect("the requeued jobs", queue.retry(&["a"]).await, 1);
    let [second] = queue.take(["a"]).await;
    let found = (&second.steps, second.pushed_at);
    queue.expect("(steps, pushed_at) after a retry", found, (&steps, first.pushed_at));
    queue.end(&second, End::given_up("no")).await;
    queue.control(restart(), 1).await;
    let [third] = queue.take(["a"]).await;
    let found = (third.attempt, third.steps, queue.record("a").await.progress);
    queue.expect("(attempt, steps, progress) after a restart", found, (1, Vec::new(), None));
}

async fn a_later_job_with_the_same_id_starts_afresh(queue: Queue) {
    let mut attempt = queue.begin(job("a")).await;
    queue.expect("whether an attempt has a push time", attempt.pushed_at.is_some(), true);
    for (end, is_successor) in
        [(End::Finished, false), (End::given_up("no"), false), (End::Finished, true)]
    {
        queue.update(storing(&attempt, &[step("charge", "")]), Hold::Held).await;
        if is_successor {
            queue.push(replacing(job("a"), "new")).await;
            queue.end(&attempt, end).await;
        } else {
            queue.end(&attempt, end).await;
            queue.push(replacing(job("a"), "new")).await;
        }
        let [next] = queue.take(["a"]).await;
        queue.expect("the steps of a later job", &next.steps, &Vec::new());
        queue.expect("whether the push times differ", next.pushed_at != attempt.pushed_at, true);
        attempt = next;
    }
}
