//! States, results and lists.

use std::time::Duration;

use super::basic::{large_value, unusual_texts};
use super::queue::{Queue, ended, job, keyed, strings};
use crate::conformance::{HOUR, ROUNDING};
use crate::store::JobState::{Cancelled, Dead, Delayed, Running, Succeeded, Unknown, Waiting};
use crate::store::{Detail, End, Filter, NewJob, StoreError};

rules![
    every_state_is_found_and_listed,
    records_describe_their_jobs,
    times_are_reported,
    results_are_kept_as_long_as_ids,
    results_closest_to_expiry_are_evicted,
    lists_have_their_order,
    changes_do_not_disturb_a_list,
    any_id_can_be_found_and_listed,
    an_invalid_cursor_is_refused,
];

async fn every_state_is_found_and_listed(queue: Queue) {
    queue.run(job("succeeded"), End::Finished).await;
    queue.run(job("dead"), End::given_up("no")).await;
    queue.run(job("failed"), End::failed("no", HOUR)).await;
    queue.begin(job("removed while running")).await;
    queue.begin(keyed("running")).await;
    for (job, state) in [
        (job("ready"), Waiting),
        (job("removed"), Waiting),
        (keyed("behind"), Waiting),
        (NewJob { delay: HOUR, ..job("delayed") }, Delayed),
    ] {
        queue.expect("the state after a push", queue.push(job).await.state, state);
    }
    queue.expect("the removed jobs", queue.remove(&["removed", "removed while running"]).await, 2);
    for (state, ids) in [
        (Waiting, &["behind", "ready"][..]),
        (Delayed, &["delayed", "failed"]),
        (Running, &["running"]),
        (Dead, &["dead"]),
        (Succeeded, &["succeeded"]),
        (Cancelled, &["removed", "removed while running"]),
    ] {
        queue.expect_states(&ids.iter().map(|id| (*id, state)).collect::<Vec<_>>()).await;
        let pushed = queue.try_push(job(ids[0])).await;
        queue.expect("the push of a duplicate", (pushed.is_new, pushed.state), (false, state));
        let mut listed = queue.list(&Filter::State(state), None, 10).await;
        listed.sort();
        if state == Cancelled {
            // Until its attempt has ended, it need not be listed.
            listed.retain(|id| id != "removed while running");
            queue.expect("the cancelled jobs", listed, strings(&["removed"]));
        } else {
            queue.expect(&format!("the jobs that are {state:?}"), listed, strings(ids));
        }
    }
    queue.expect_states(&[("dead", Dead), ("unknown", Unknown), ("dead", Dead)]).await;
}

async fn records_describe_their_jobs(queue: Queue) {
    let attributes = b"\0\xFF headers".to_vec();
    let attempt = queue.begin(NewJob { attributes: attributes.clone(), ..keyed("a") }).await;
    queue.expect("the attributes of an attempt", &attempt.attributes, &attributes);
    queue.end(&attempt, End::given_up("no\0")).await;
    for detail in [Detail::Summary, Detail::Full] {
        let record = queue.find(&["a"], detail).await.remove(0);
        let found = (record.key.as_deref(), record.attempts, record.last_error.as_deref());
        queue.expect("(key, attempts, last_error)", found, (Some("key"), 1, Some("no\0")));
        let expected = match detail {
            Detail::Summary => (None, Vec::new()),
            Detail::Full => (Some(b"a".to_vec()), attributes.clone()),
        };
        queue.expect("(payload, attributes)", (record.payload, record.attributes), expected);
    }
    queue.expect("the requeued jobs", queue.retry(&["a", "a", "unknown"]).await, 1);
    let [attempt] = queue.take(["a"]).await;
    queue.expect("after a retry", (attempt.attempt, &attempt.attributes), (1, &attributes));
    queue.end(&attempt, End::Finished).await;
    queue.expect("the payload of an ended job", queue.record("a").await.payload, None);
}

async fn times_are_reported(queue: Queue) {
    let began = queue.now();
    queue
        .push_all(vec![job("running"), job("ready"), NewJob { delay: HOUR, ..job("later") }])
        .await;
    queue.push(NewJob { delay: queue.delay, ..job("due") }).await;
    queue.outlast(queue.delay).await;
    queue.expect_states(&[("due", Waiting)]).await;
    let taken = queue.now();
    let [attempt] = queue.take(["running"]).await;
    queue.outlast(queue.delay).await;
    queue.renew(&attempt).await;
    let records = queue.find(&["running", "later"], Detail::Summary).await;
    let delay = queue.counts().await.delay;
    for (what, found, at_least, since) in [
        ("the age of an attempt", Some(attempt.age), queue.delay, began),
        ("the age of a record", records[0].age, 2 * queue.delay, began),
        ("`running_for`", records[0].running_for, queue.delay, taken),
        ("the delay of the queue", delay, 2 * queue.delay, began),
    ] {
        let range = at_least..=(queue.now() - since) + queue.delay / 4 + ROUNDING;
        let is_right = found.is_some_and(|found| range.contains(&found));
        queue.expect(&format!("whether {what}, {found:?}, is in {range:?}"), is_right, true);
    }
    queue.expect_rest("`due_in`", records[1].due_in, began, HOUR);
    queue.expect(
        "times that don't apply",
        (records[0].due_in, records[1].running_for),
        (None, None),
    );
}

async fn results_are_kept_as_long_as_ids(queue: Queue) {
    let large = large_value()[..64 * 1_024].to_vec();
    for (id, result) in [("none", None), ("empty", Some(Vec::new())), ("large", Some(large))] {
        queue.run(job(id), result.clone().map_or(End::Finished, End::succeeded)).await;
        let record = queue.record(id).await;
        let found = (record.state, record.result == result, record.is_result_evicted);
        queue.expect(
            "(state, whether the result is intact, evicted)",
            found,
            (Succeeded, true, false),
        );
    }
    let summary = queue.find(&["empty"], Detail::Summary).await.remove(0);
    queue.expect("the result in a summary", summary.result, None);

    queue.run(NewJob { remember: queue.delay, ..job("brief") }, End::succeeded("old")).await;
    queue.outlast(queue.delay).await;
    queue.expect_states(&[("brief", Unknown)]).await;
    queue.run(job("brief"), End::Finished).await;
    queue.expect("the result of a reused id", queue.record("brief").await.result, None);
}

async fn results_closest_to_expiry_are_evicted(queue: Queue) {
    let queue = queue.with(|info| info.max_result_bytes = 250);
    // The result of a forgotten id takes no space.
    queue.run(NewJob { remember: queue.delay, ..job("brief") }, End::succeeded([0; 100])).await;
    queue.outlast(queue.delay).await;
    for (id, hours) in [("b", 2), ("a", 1), ("c", 3)] {
        queue.run(NewJob { remember: hours * HOUR, ..job(id) }, End::succeeded([0; 100])).await;
    }
    queue.expect_idle().await;
    let records = queue.find(&["a", "b", "c"], Detail::Full).await;
    let found = records.iter().map(|job| (job.state, job.result.is_some(), job.is_result_evicted));
    let expected =
        vec![(Succeeded, false, true), (Succeeded, true, false), (Succeeded, true, false)];
    queue.expect("(state, has a result, evicted)", found.collect(), expected);
}

async fn lists_have_their_order(queue: Queue) {
    let delayed = |(id, hours): (&str, u32)| NewJob { delay: hours * HOUR, ..job(id) };
    queue.push_all([("d3", 3), ("d1", 1), ("d4", 4), ("d2", 2)].map(delayed).into()).await;
    queue.expect_list(Filter::State(Delayed), &["d1", "d2", "d3", "d4"]).await;
    queue.push_all(["a", "b", "c"].map(job).into()).await;
    let [a, b, c] = queue.take(["a", "b", "c"]).await;
    queue.try_take([c, a, b].iter().map(|job| ended(job, End::given_up("no"))).collect(), 0).await;
    queue.expect_list(Filter::State(Dead), &["c", "a", "b"]).await;
    let mut after = 0;
    for expected in [&["c", "a"][..], &["b"], &[]] {
        let dead = queue.ok(queue.store.dead(&queue.info, after, 2).await);
        after = dead.last().map_or(after, |job| job.number);
        let ids = dead.into_iter().map(|job| job.id).collect();
        queue.expect("a page of dead jobs", ids, strings(expected));
    }
}

/// The jobs of the first page disappear, including the one that the cursor may refer to.
async fn changes_do_not_disturb_a_list(queue: Queue) {
    let all = ["1", "2", "3", "4", "5", "6", "7"];
    queue.push_all(all.map(job).into()).await;
    let (filter, mut listed) = (Filter::State(Waiting), Vec::new());
    let mut next = queue.page(&filter, None, 3, &mut listed).await;
    while listed.is_empty() && next.is_some() {
        next = queue.page(&filter, next, 3, &mut listed).await;
    }
    queue.remove(&listed.iter().map(String::as_str).collect::<Vec<_>>()).await;
    queue.push(job("0")).await;
    if next.is_some() {
        listed.extend(queue.list(&filter, next, 3).await);
    }
    listed.retain(|id| id != "0");
    listed.sort();
    queue.expect("the listed jobs", listed, strings(&all));
}

async fn any_id_can_be_found_and_listed(queue: Queue) {
    let mut texts = unusual_texts();
    texts.sort();
    let ids: Vec<&str> = texts.iter().map(String::as_str).collect();
    let key = texts.last().cloned();
    queue.push_all(ids.iter().map(|id| NewJob { key: key.clone(), ..job(id) }).collect()).await;
    for state in [Waiting, Cancelled] {
        queue.expect_states(&ids.iter().map(|id| (*id, state)).collect::<Vec<_>>()).await;
        let mut listed = queue.list(&Filter::State(state), None, 2).await;
        listed.sort();
        queue.expect("the listed jobs", &listed, &texts);
        queue.cancel(&ids, if state == Waiting { ids.len() } else { 0 }).await;
    }
}

async fn an_invalid_cursor_is_refused(queue: Queue) {
    queue.push(NewJob { delay: Duration::MAX, ..job("a") }).await;
    for cursor in ["no cursor!", "\0", "🦀-🦀"] {
        let page =
            queue.store.list(&queue.info, Filter::State(Delayed), Some(cursor.into()), 1).await;
        let is_refused = matches!(page, Err(StoreError::Refused { .. }));
        queue.expect(&format!("whether {cursor:?} is refused, by {page:?}"), is_refused, true);
    }
    queue.expect_list(Filter::State(Delayed), &["a"]).await;
}
