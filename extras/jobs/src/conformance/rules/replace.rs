//! Replacements and successors.

use super::queue::{Queue, ended, job, keyed, replacing, start};
use crate::conformance::HOUR;
use crate::store::JobState::{Cancelled, Dead, Delayed, Running, Waiting};
use crate::store::{End, Filter, Hold, NewJob, Replace, Update};

rules![
    a_successor_follows_an_expired_cancellation,
    ended_and_dead_jobs_are_replaced_like_new_ones,
    a_waiting_job_is_replaced_in_place,
    other_replacements_go_to_the_end,
    postponement_is_limited,
    a_started_job_gets_one_successor,
    a_successor_is_pushed_when_its_predecessor_is_over,
    cancelling_or_removing_drops_the_successor,
    a_removed_job_can_be_replaced_while_it_runs,
];

impl Queue {
    /// Takes the only job that is ready, which must be the first attempt of a replacement with this payload.
    pub(super) async fn expect_replacement(&self, id: &str, payload: &str) {
        let [job] = self.take_all([id]).await;
        let found = (&job.payload[..], job.attempt, job.last_error.as_deref());
        self.expect("(payload, attempt, last_error)", found, (payload.as_bytes(), 1, None));
        self.end(&job, End::Finished).await;
    }
}

async fn a_successor_follows_an_expired_cancellation(queue: Queue) {
    queue.with_short_lease().begin(job("a")).await;
    queue.cancel(&["a"], 1).await;
    queue.push(replacing(job("a"), "new")).await;
    queue.outlast(queue.lease).await;
    queue.expect_replacement("a", "new").await;
}

async fn ended_and_dead_jobs_are_replaced_like_new_ones(queue: Queue) {
    queue.run(replacing(job("a"), "first"), End::succeeded("result")).await;
    queue.run(replacing(job("a"), "second"), End::given_up("no")).await;
    let full = queue.with(|info| info.max_jobs = 0);
    full.expect_full(replacing(job("a"), "rejected"), ("jobs", 0, 0)).await;
    queue.expect_states(&[("a", Dead)]).await;
    let counts = queue.push(replacing(job("a"), "third")).await.counts;
    let found = (counts.waiting, counts.dead, counts.remembered);
    queue.expect("(waiting, dead, remembered)", found, (1, 0, 0));
    queue.expect_replacement("a", "third").await;
    queue.expect("the result", queue.record("a").await.result, None);
}

async fn a_waiting_job_is_replaced_in_place(queue: Queue) {
    let queue = queue.with(|info| info.max_jobs = 4);
    let first = NewJob { attributes: b"old".to_vec(), ..keyed("a") };
    queue.push_all(vec![first, job("b"), keyed("c"), keyed("d")]).await;
    let third = NewJob { attributes: b"new".to_vec(), ..keyed("c") };
    queue.push_all(vec![replacing(third, "c2"), replacing(keyed("a"), "a2")]).await;
    queue.expect_counts([4, 0, 0, 0]).await;
    let [a, _] = queue.take_all(["a", "b"]).await;
    queue.expect("(payload, attributes)", (&a.payload[..], &a.attributes[..]), (b"a2", b""));
    let c = queue.expect_take(vec![ended(&a, End::Finished)], 2, &["c"]).await.remove(0);
    queue.expect("(payload, attributes)", (&c.payload[..], &c.attributes[..]), (b"c2", b"new"));
}

async fn other_replacements_go_to_the_end(queue: Queue) {
    let later = |job| NewJob { delay: HOUR, ..job };
    let jobs = vec![keyed("postponed"), later(keyed("advanced")), job("rekeyed"), keyed("same")];
    queue.push_all(jobs).await;
    for (job, state) in [
        (later(keyed("postponed")), Delayed),
        (keyed("advanced"), Waiting),
        (keyed("rekeyed"), Waiting),
    ] {
        queue.expect(
            "the state of a replacement",
            queue.push(replacing(job, "new")).await.state,
            state,
        );
    }
    queue.expect_counts([3, 0, 1, 0]).await;
    queue.finish_in_order(&["same", "advanced", "rekeyed"]).await;

    // A snooze uses no attempt, so the job has not started.
    queue.run(keyed("snoozed"), End::postponed("busy", HOUR)).await;
    queue.push(replacing(keyed("snoozed"), "new")).await;
    queue.expect_replacement("snoozed", "new").await;
}

async fn postponement_is_limited(queue: Queue) {
    let debounced = |id, max_postponement| NewJob {
        delay: 2 * HOUR,
        replace: Some(Replace { max_postponement: Some(max_postponement) }),
        ..job(id)
    };
    let began = queue.now();
    queue.push(debounced("a", HOUR)).await;
    queue.expect_rest(
        "`due_in` after a first push",
        queue.record("a").await.due_in,
        began,
        2 * HOUR,
    );
    queue.push(debounced("a", HOUR)).await;
    queue.expect_rest("`due_in` after a replacement", queue.record("a").await.due_in, began, HOUR);

    // A second successor inherits the anchor of the first.
    let b = queue.begin(job("b")).await;
    queue.push(debounced("b", queue.delay)).await;
    queue.outlast(queue.delay).await;
    queue.push(debounced("a", queue.delay)).await;
    queue.take_all(["a"]).await;
    queue.push(debounced("b", queue.delay)).await;
    queue.expect_take(vec![ended(&b, End::Finished)], 1, &["b"]).await;
}

async fn a_started_job_gets_one_successor(queue: Queue) {
    let queue = queue.with(|info| info.max_jobs = 1);
    let first = queue.begin(job("a")).await;
    queue.push(replacing(job("a"), "second")).await;
    let pushed = queue.push(replacing(job("a"), "third")).await;
    queue.expect("(state, jobs)", (pushed.state, pushed.counts.jobs()), (Running, 1));
    queue.expect_list(Filter::State(Waiting), &[]).await;
    queue.expect_idle().await;
    queue.update(Update::new(start(&first)), Hold::Held).await;
    let record = queue.record("a").await;
    let expected = (true, Some(b"a".to_vec()));
    queue.expect("(has_successor, payload)", (record.has_successor, record.payload), expected);
    let full = queue.with(|info| info.max_jobs = 0);
    full.end(&first, End::Finished).await;
    // A repeated outcome doesn't apply to the successor.
    queue.end(&first, End::Finished).await;
    queue.expect_replacement("a", "third").await;
    queue.take_all([]).await;
}

async fn a_successor_is_pushed_when_its_predecessor_is_over(queue: Queue) {
    for (id, end) in [("succeeded", End::succeeded("old")), ("dead", End::given_up("no"))] {
        let first = queue.begin(NewJob { attributes: b"old".to_vec(), ..keyed(id) }).await;
        queue.update(Update { progress: Some(7), ..Update::new(start(&first)) }, Hold::Held).await;
        let behind = format!("behind {id}");
        queue.push_all(vec![replacing(keyed(id), "new"), keyed(&behind)]).await;
        queue.end(&first, end).await;
        let record = queue.record(id).await;
        let found = (record.state, record.attempts, record.progress, record.has_successor);
        queue.expect(
            "(state, attempts, progress, has_successor)",
            found,
            (Waiting, 0, None, false),
        );
        let found = (record.last_error, record.result, record.attributes);
        queue.expect("(last_error, result, attributes)", found, (None, None, Vec::new()));
        queue.expect_counts([2, 0, 0, 0]).await;
        queue.finish_in_order(&[id, &behind]).await;
    }
}

async fn cancelling_or_removing_drops_the_successor(queue: Queue) {
    let ids = ["cancelled", "removed", "running"];
    queue.push_all(ids.map(job).into()).await;
    let [cancelled, removed, running] = queue.take(ids).await;
    queue.push_all(ids.map(|id| replacing(job(id), "new")).into()).await;
    queue
        .try_take([cancelled, removed].map(|job| ended(&job, End::failed("no", HOUR))).into(), 0)
        .await;
    queue.cancel(&["cancelled", "running"], 2).await;
    queue.expect("the removed jobs", queue.remove(&["removed"]).await, 1);
    queue.expect_take(vec![ended(&running, End::GivenBack)], 3, &[]).await;
    queue.expect_states(&ids.map(|id| (id, Cancelled))).await;
}

async fn a_removed_job_can_be_replaced_while_it_runs(queue: Queue) {
    let first = queue.with_short_lease().begin(job("a")).await;
    queue.expect("the removed jobs", queue.remove(&["a"]).await, 1);
    queue.push(replacing(job("a"), "new")).await;
    queue.expect("whether the id is final", queue.record("a").await.state.is_final(), false);
    queue.end(&first, End::Finished).await;
    queue.outlast(queue.lease).await;
    queue.expect_replacement("a", "new").await;
    queue.expect_counts([0; 4]).await;
}
