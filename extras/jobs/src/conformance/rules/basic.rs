//! Requirements for every store.

use std::time::Duration;

use super::queue::{Queue, ended, job, keyed};
use crate::conformance::HOUR;
use crate::store::{End, NewJob, Pushed, StoreError};

rules![
    renewals_extend_a_lease,
    a_removed_job_keeps_its_key_while_it_runs,
    delayed_jobs_join_their_key_when_due,
    a_full_queue_rejects_new_jobs,
    outcomes_can_be_reported_again,
    a_push_ends_a_wait,
    excess_ids_are_forgotten,
    push_all_stops_at_the_first_error,
    texts_may_contain_any_character,
    delays_may_be_huge,
    payloads_may_be_large,
];

async fn renewals_extend_a_lease(queue: Queue) {
    let (queue, lease) = (queue.with_short_lease(), queue.lease);
    let began = queue.now();
    let first = queue.begin(keyed("a")).await;
    queue.sleep(lease * 2 / 3).await;
    let renewed = queue.now();
    if !queue.renew(&first).await {
        return queue.expect("whether a lease ended early", queue.is_within(began, lease), false);
    }
    queue.sleep(lease * 2 / 3).await;
    let mut second = queue.try_take(Vec::new(), 1).await.jobs;
    if second.is_empty() {
        queue.outlast(lease / 3).await;
        second = queue.expect_take(Vec::new(), 1, &["a"]).await;
    } else {
        queue.expect("whether a renewed lease ended early", queue.is_within(renewed, lease), false);
    }
    queue.expect("the attempt after a lease has expired", second[0].attempt, 2);
    queue.expect("whether the fencing token has grown", second[0].fence > first.fence, true);
    queue.expect("whether the earlier attempt holds the job", queue.renew(&first).await, false);
}

async fn a_removed_job_keeps_its_key_while_it_runs(queue: Queue) {
    let queue = queue.with_short_lease();
    queue.push_all(vec![keyed("a"), keyed("b")]).await;
    let began = queue.now();
    let [a] = queue.take(["a"]).await;
    queue.expect("the number of removed jobs", queue.remove(&["a"]).await, 1);
    queue.expect("whether an attempt holds a removed job", queue.renew(&a).await, false);
    if queue.try_take(Vec::new(), 2).await.jobs.is_empty() {
        queue.outlast(queue.lease).await;
        queue.take(["b"]).await;
    } else {
        let may_run = queue.is_within(began, queue.lease);
        queue.expect("whether a key was freed while its job may still run", may_run, false);
    }
    let counts = queue.counts().await;
    queue.expect("(jobs, remembered)", (counts.jobs(), counts.remembered), (1, 1));
}

async fn delayed_jobs_join_their_key_when_due(queue: Queue) {
    let began = queue.now();
    queue.push(NewJob { delay: queue.delay, ..keyed("late") }).await;
    queue.push(keyed("first")).await;
    queue.push(keyed("second")).await;
    if queue.is_within(began, queue.delay) {
        queue.outlast(queue.delay).await;
        queue.push(keyed("third")).await;
        queue.finish_in_order(&["first", "second", "late", "third"]).await;
    }
}

async fn a_full_queue_rejects_new_jobs(queue: Queue) {
    let queue = queue.with(|info| (info.max_jobs, info.max_dead) = (2, 1));
    queue.push_all(vec![keyed("a"), keyed("b")]).await;
    queue.expect_full(keyed("c"), ("jobs", 2, 2)).await;
    queue.expect("`is_new` for a duplicate", queue.try_push(keyed("a")).await.is_new, false);
    let [a] = queue.take(["a"]).await;
    queue.end(&a, End::given_up("no")).await;
    queue.expect_full(keyed("c"), ("dead jobs", 1, 1)).await;
}

async fn outcomes_can_be_reported_again(queue: Queue) {
    let first = queue.begin(keyed("a")).await;
    queue.end(&first, End::GivenBack).await;
    queue.end(&first, End::GivenBack).await;
    let [second] = queue.take(["a"]).await;
    queue.end(&first, End::Finished).await;
    queue.expect("whether a job outlives an old outcome", queue.renew(&second).await, true);
    let third = queue.expect_take(vec![ended(&second, End::GivenBack)], 1, &["a"]).await;
    queue.expect("the attempt after two releases", third[0].attempt, 1);
}

async fn a_push_ends_a_wait(queue: Queue) {
    let since = queue.try_take(Vec::new(), 1).await.version;
    queue.push(job("a")).await;
    queue.expect("whether `wait` sees an earlier push", queue.is_woken(since).await, true);
    queue.expect_wakeup("a push", Box::pin(queue.push_all(vec![job("b")]))).await;
}

async fn excess_ids_are_forgotten(queue: Queue) {
    let queue = queue.with(|info| info.max_remembered = 1);
    queue.push_all(vec![NewJob { remember: HOUR, ..job("soon") }, job("later")]).await;
    let [soon, later] = queue.take(["soon", "later"]).await;
    queue.try_take(vec![ended(&later, End::Finished), ended(&soon, End::Finished)], 0).await;
    // A store may apply the limit before the outcomes, and need not apply it when it is read.
    queue.take_all([]).await;
    queue.expect("the remembered ids", queue.counts().await.remembered, 1);
    let later = queue.try_push(job("later")).await;
    queue.expect("`is_new` for the id that expires last", later.is_new, false);
}

async fn push_all_stops_at_the_first_error(queue: Queue) {
    let queue = queue.with(|info| info.max_jobs = 3);
    let jobs = ["b", "a", "b", "c", "d", "a"].map(keyed).into();
    let results = queue.ok(queue.store.push_all(&queue.info, jobs).await);
    let describe = |result: &Result<Pushed, StoreError>| match result {
        Ok(pushed) if pushed.is_new => "new",
        Ok(_) => "duplicate",
        Err(StoreError::Full { .. }) => "full",
        Err(_) => "another error",
    };
    let expected = vec!["new", "new", "duplicate", "new", "full"];
    queue.expect("the results", results.iter().map(describe).collect(), expected);
    queue.finish_in_order(&["b", "a", "c"]).await;
}

/// Texts that differ only in ways that a careless encoding loses.
pub(super) fn unusual_texts() -> Vec<String> {
    let texts = ["a", "a\0", "a\0b", "\0", "a ", "A", "a b\r\n", "'\"\\%_{*}|:!", "1", "01"];
    texts.into_iter().map(str::to_owned).chain(["🦀".repeat(50)]).collect()
}

async fn texts_may_contain_any_character(queue: Queue) {
    let (neighbor, queue) = (queue.clone(), queue.sibling("\0 {'\"}%"));
    let texts = unusual_texts();
    let ids: Vec<&str> = texts.iter().map(String::as_str).collect();
    let jobs = ids.iter().map(|id| NewJob { key: Some((*id).to_owned()), ..job(id) });
    queue.push_all(jobs.collect()).await;
    neighbor.take_all([]).await;
    // All keys differ, so all jobs can run together.
    let jobs = queue.expect_take(Vec::new(), ids.len(), &ids).await;
    for job in &jobs {
        let expected = (Some(&job.id), job.id.as_bytes());
        queue.expect("(key, payload)", (job.key.as_ref(), &job.payload[..]), expected);
    }
    queue.try_take(jobs.iter().map(|job| ended(job, End::given_up(&job.id))).collect(), 0).await;
    let dead = queue.ok(queue.store.dead(&queue.info, 0, 100).await);
    let found: Vec<_> = dead.iter().map(|job| (&*job.id, &*job.error)).collect();
    queue.expect("(id, error) of the dead jobs", found, ids.iter().map(|id| (*id, *id)).collect());
    queue.expect("the number of requeued jobs", queue.retry(&["a\0"]).await, 1);
    queue.expect("the number of removed jobs", queue.remove(&["a\0b", "\0\0"]).await, 1);
    queue.finish_in_order(&["a\0"]).await;
}

async fn delays_may_be_huge(queue: Queue) {
    // More nanoseconds than fit in 64 bits.
    let millennium = HOUR * 24 * 365 * 1_000;
    for (id, delay) in [("a", millennium), ("b", Duration::MAX)] {
        queue.push(NewJob { delay, ..job(id) }).await;
        queue.run(job(&format!("failed {id}")), End::failed("no", delay)).await;
        let done = NewJob { remember: delay, ..job(&format!("done {id}")) };
        queue.run(done.clone(), End::Finished).await;
        queue.expect("`is_new` for a remembered id", queue.try_push(done).await.is_new, false);
    }
    queue.expect_idle().await;
    queue.expect_counts([0, 0, 4, 0]).await;
}

/// As many bytes as a queue allows by default. They are not UTF-8.
pub(super) fn large_value() -> Vec<u8> {
    (0..=u8::MAX).collect::<Vec<_>>().repeat(1_024)
}

async fn payloads_may_be_large(queue: Queue) {
    let payload = large_value();
    let large = queue.begin(NewJob::new("large", payload.clone())).await;
    queue.expect("whether a large payload is intact", large.payload == payload, true);
    let empty = queue.begin(NewJob::new("empty", [])).await;
    queue.expect("an empty payload", empty.payload, Vec::new());
}
