//! When a successor takes over, and which place it gets.

use std::time::Duration;

use super::queue::{Queue, delayed, ended, job, keyed, replacing, start, unsuccessful_ends};
use crate::conformance::{HOUR, ROUNDING};
use crate::store::JobState::{Cancelled, Delayed, Waiting};
use crate::store::{End, Hold, NewJob, Priority, Replace, Update};

rules![
    a_successor_takes_over_when_the_lease_expires,
    a_delayed_successor_keeps_its_place_when_the_lease_expires,
    a_replacement_has_its_own_push_time,
    an_anchor_is_passed_on,
    a_successor_takes_over_after_any_outcome,
    a_successor_takes_over_when_it_is_pushed,
    a_successor_waits_for_a_job_with_steps,
    a_successor_gets_its_place_when_it_is_pushed,
    a_delayed_successor_gets_its_place_when_it_is_due,
    a_successor_passes_its_place_on,
    a_successor_with_another_key_joins_it_when_it_takes_over,
    a_dropped_successor_frees_its_place,
];

async fn a_successor_takes_over_when_the_lease_expires(queue: Queue) {
    let first = queue.with_short_lease().begin(keyed("a")).await;
    queue.push_all(vec![replacing(keyed("a"), "new"), keyed("behind")]).await;
    queue.outlast(queue.lease).await;
    queue.update(Update::new(start(&first)), Hold::Lost).await;
    queue.expect_overruled(&first, End::Finished, Some(Hold::Lost)).await;
    let [next] = queue.take_all(["a"]).await;
    let found = (&next.payload[..], next.attempt, next.was_interrupted);
    queue.expect("(payload, attempt, was_interrupted)", found, (b"new", 1, false));
}

/// No call is made while the two jobs come due and the lease expires.
async fn a_delayed_successor_keeps_its_place_when_the_lease_expires(queue: Queue) {
    queue.with_short_lease().begin(keyed("a")).await;
    queue.push(replacing(delayed(keyed("a"), queue.delay), "new")).await;
    queue.push(delayed(keyed("later"), 2 * queue.delay)).await;
    queue.outlast(queue.lease.max(2 * queue.delay)).await;
    queue.finish_in_order(&["a", "later"]).await;
}

async fn a_replacement_has_its_own_push_time(queue: Queue) {
    let ids = ["released", "snoozed", "running"];
    queue.push_all(ids.map(job).into()).await;
    let old = queue.take(ids).await;
    queue.end(&old[0], End::GivenBack).await;
    queue.end(&old[1], End::snoozed(HOUR)).await;
    queue.push(replacing(job("running"), "first successor")).await;
    queue.outlast(queue.delay).await;
    let began = queue.now();
    queue.push_all(ids.map(|id| replacing(job(id), "new")).into()).await;
    let new = queue.expect_take(vec![ended(&old[2], End::Finished)], 3, &ids).await;
    let max_age = (queue.now() - began) + queue.delay / 4 + ROUNDING;
    for (old, new) in old.iter().zip(new) {
        let what = format!("whether the age of {:?}, {:?}, is its own", new.id, new.age);
        queue.expect(&what, new.age <= max_age, true);
        let is_inherited = new.pushed_at.is_some() && new.pushed_at == old.pushed_at;
        queue.expect("whether the push time is inherited", is_inherited, false);
    }
}

async fn an_anchor_is_passed_on(queue: Queue) {
    let debounced = |id, max_postponement: Duration| NewJob {
        replace: Some(Replace { max_postponement: Some(max_postponement) }),
        ..delayed(job(id), 2 * HOUR)
    };
    queue.run(job("failed"), End::failed("no", HOUR)).await;
    let running = queue.begin(job("running")).await;
    let succeeded = queue.begin(job("succeeded")).await;
    queue.push_all(vec![debounced("succeeded", HOUR), job("waiting")]).await;
    queue.outlast(queue.delay).await;

    // A first successor inherits nothing, even if it takes over immediately.
    queue.push_all(["failed", "running"].map(|id| debounced(id, queue.delay)).into()).await;
    queue.end(&running, End::Finished).await;
    queue.push(debounced("succeeded", HOUR)).await;
    queue.end(&succeeded, End::Finished).await;
    queue.push_all(vec![replacing(job("waiting"), "in place"), debounced("waiting", HOUR)]).await;
    queue.expect_counts([0, 0, 4, 0]).await;
    queue.push_all(["succeeded", "waiting"].map(|id| debounced(id, queue.delay)).into()).await;
    queue.expect_states(&[("succeeded", Waiting), ("waiting", Waiting)]).await;
}

async fn a_successor_takes_over_after_any_outcome(queue: Queue) {
    for (id, end) in unsuccessful_ends() {
        let first = queue.begin(job(id)).await;
        queue.update(Update { progress: Some(7), ..Update::new(start(&first)) }, Hold::Held).await;
        queue.push(replacing(job(id), "new")).await;
        queue.expect_overruled(&first, end, None).await;
        let record = queue.record(id).await;
        let found = (record.state, record.progress, record.has_successor);
        queue.expect("(state, progress, has_successor)", found, (Waiting, None, false));
        queue.expect_replacement(id, "new").await;
    }
    queue.expect_counts([0; 4]).await;
}

async fn a_successor_takes_over_when_it_is_pushed(queue: Queue) {
    queue.run(keyed("a"), End::failed("no", HOUR)).await;
    queue.push(keyed("before")).await;
    let full = queue.with(|info| info.max_jobs = 0);
    let replace = async {
        let pushed = full.push(replacing(keyed("a"), "new")).await;
        queue.expect("(state, jobs)", (pushed.state, pushed.counts.jobs()), (Waiting, 2));
    };
    queue.expect_wakeup("a takeover", Box::pin(replace)).await;
    let [before] = queue.take_all(["before"]).await;
    queue.end(&before, End::Finished).await;
    queue.expect_replacement("a", "new").await;
}

async fn a_successor_waits_for_a_job_with_steps(queue: Queue) {
    let first = queue.begin_with_step(keyed("a")).await;
    queue.end(&first, End::failed("no", queue.delay)).await;
    queue.push_all(vec![replacing(keyed("a"), "new"), keyed("behind")]).await;
    queue.outlast(queue.delay).await;
    let [second] = queue.take_all(["a"]).await;
    queue.end(&second, End::GivenBack).await;
    let [third] = queue.take_all(["a"]).await;
    queue.expect("(payload, attempt)", (&third.payload[..], third.attempt), (b"a", 2));
    queue.end(&third, End::given_up("no")).await;
    queue.expect_replacement("a", "new").await;
    queue.finish_in_order(&["behind"]).await;
}

async fn a_successor_gets_its_place_when_it_is_pushed(queue: Queue) {
    let first = queue.begin(keyed("a")).await;
    queue.push_all(vec![keyed("before"), replacing(keyed("a"), "new"), keyed("behind")]).await;
    queue.expect_counts([2, 1, 0, 0]).await;
    queue.end(&first, End::failed("no", HOUR)).await;
    let [before] = queue.take_all(["before"]).await;
    queue.end(&before, End::Finished).await;
    queue.expect_replacement("a", "new").await;
    queue.finish_in_order(&["behind"]).await;
}

async fn a_delayed_successor_gets_its_place_when_it_is_due(queue: Queue) {
    let first = queue.begin(keyed("not due")).await;
    queue.push_all(vec![replacing(delayed(keyed("not due"), HOUR), "new"), keyed("a")]).await;
    let first = queue.expect_take(vec![ended(&first, End::Finished)], 2, &["a"]).await.remove(0);
    queue.expect_states(&[("not due", Delayed)]).await;

    let began = queue.now();
    queue.push(replacing(delayed(keyed("a"), queue.delay), "new")).await;
    queue.push_all(vec![keyed("before"), delayed(keyed("later"), 2 * queue.delay)]).await;
    if queue.is_within(began, queue.delay) {
        queue.outlast(2 * queue.delay).await;
        queue.push(keyed("last")).await;
        queue.end(&first, End::Finished).await;
        queue.finish_in_order(&["before", "a", "later", "last"]).await;
    }
}

async fn a_successor_passes_its_place_on(queue: Queue) {
    let cases = [
        (keyed("a"), true),
        (delayed(keyed("a"), HOUR), false),
        (NewJob { key: Some("other".to_owned()), ..job("a") }, false),
        (NewJob { group: Some("other".to_owned()), ..keyed("a") }, false),
        (NewJob { priority: Priority::High, ..keyed("a") }, false),
    ];
    for (index, (second, keeps_place)) in cases.into_iter().enumerate() {
        let queue = queue.sibling(&format!(" case {index}"));
        let first = queue.begin(keyed("a")).await;
        queue.push_all(vec![replacing(keyed("a"), "first"), keyed("b")]).await;
        queue.push_all(vec![replacing(second, "second"), replacing(keyed("a"), "third")]).await;
        queue.push(keyed("c")).await;
        queue.end(&first, End::Finished).await;
        queue.finish_in_order(if keeps_place { &["a", "b", "c"] } else { &["b", "a", "c"] }).await;
    }
}

async fn a_successor_with_another_key_joins_it_when_it_takes_over(queue: Queue) {
    let first = queue.begin(job("a")).await;
    queue.push(replacing(keyed("a"), "new")).await;
    let before = queue.begin(keyed("before")).await;
    queue.end(&first, End::Finished).await;
    queue.push(keyed("behind")).await;
    queue.expect_idle().await;
    queue.end(&before, End::Finished).await;
    queue.finish_in_order(&["a", "behind"]).await;
}

async fn a_dropped_successor_frees_its_place(queue: Queue) {
    let first = queue.begin(keyed("a")).await;
    queue.push_all(vec![replacing(keyed("a"), "dropped"), keyed("b")]).await;
    queue.cancel(&["a"], 1).await;
    queue.push(replacing(keyed("a"), "new")).await;
    queue.end(&first, End::GivenBack).await;
    queue.finish_in_order(&["b", "a"]).await;
    for id in ["cancelled", "removed"] {
        let first = queue.begin_with_step(keyed(id)).await;
        queue.end(&first, End::sleeping(HOUR)).await;
        queue.push(replacing(keyed(id), "dropped")).await;
        if id == "cancelled" {
            queue.cancel(&[id], 1).await;
        } else {
            queue.expect("the removed jobs", queue.remove(&[id]).await, 1);
        }
        queue.expect_states(&[(id, Cancelled)]).await;
    }
    queue.push(keyed("last")).await;
    queue.finish_in_order(&["last"]).await;
}
