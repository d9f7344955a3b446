//! Cancellations and removals that apply only in a given state.

use super::queue::{Queue, delayed, job, keyed, replacing, start, strings};
use crate::conformance::HOUR;
use crate::store::DelayReason::{AwaitingRetry, Scheduled, Sleeping, Snoozed};
use crate::store::JobState::{Cancelled, Dead, Delayed, Running, Succeeded, Waiting};
use crate::store::{Command, Condition, End, Hold, Update};

rules![
    a_condition_selects_one_state,
    a_condition_selects_one_reason,
    a_spared_job_keeps_its_attempt_and_its_successor,
    only_a_conditional_cancellation_compensates,
];

type Conditional = fn(Vec<String>, Condition) -> Command;

/// Each command, with a queue of its own.
fn commands(queue: &Queue) -> [(Queue, Conditional); 2] {
    [(queue.sibling("cancel"), Command::CancelIf), (queue.sibling("remove"), Command::RemoveIf)]
}

async fn a_condition_selects_one_state(queue: Queue) {
    for ((queue, command), hold) in commands(&queue).into_iter().zip([Hold::Cancelled, Hold::Lost])
    {
        queue.run(job("dead"), End::given_up("no")).await;
        queue.run(job("done"), End::Finished).await;
        let attempt = queue.begin(keyed("running")).await;
        queue.push(keyed("behind")).await;
        queue.push(job("ready")).await;
        queue.push(delayed(job("later"), HOUR)).await;
        queue.push(delayed(job("due"), queue.delay)).await;
        queue.outlast(queue.delay).await;

        let ids =
            ["dead", "done", "running", "behind", "ready", "ready", "later", "due", "unknown"];
        for (state, changed, counts) in [
            (Succeeded, 0, [3, 1, 1, 1]),
            (Delayed, 1, [3, 1, 0, 1]),
            (Waiting, 3, [0, 1, 0, 1]),
            (Dead, 1, [0, 1, 0, 0]),
        ] {
            queue.control(command(strings(&ids), Condition::new(state)), changed).await;
            queue.expect_counts(counts).await;
        }
        queue.control(command(strings(&ids), Condition::new(Running)), 1).await;
        queue.update(Update::new(start(&attempt)), hold).await;
    }
}

async fn a_condition_selects_one_reason(queue: Queue) {
    for (queue, command) in commands(&queue) {
        let jobs = queue.delay_for_each_reason().await;
        let ids = jobs.map(|(id, _)| id);
        for reason in [Snoozed, AwaitingRetry, Scheduled, Sleeping] {
            let matching = jobs.iter().filter(|job| job.1 == reason);
            let expected: Vec<_> = matching.map(|(id, _)| (*id, Cancelled)).collect();
            let condition = Condition { state: Delayed, delay_reason: Some(reason) };
            queue.control(command(strings(&ids), condition), expected.len()).await;
            queue.expect_states(&expected).await;
        }
    }
}

async fn a_spared_job_keeps_its_attempt_and_its_successor(queue: Queue) {
    for (queue, command) in commands(&queue) {
        let attempt = queue.begin(job("a")).await;
        queue.push(replacing(job("a"), "next")).await;
        queue.control(command(strings(&["a"]), Condition::new(Waiting)), 0).await;
        queue.update(Update::new(start(&attempt)), Hold::Held).await;
        queue.expect("`has_successor`", queue.record("a").await.has_successor, true);
    }
}

async fn only_a_conditional_cancellation_compensates(queue: Queue) {
    for id in ["cancelled", "removed"] {
        let attempt = queue.begin_with_step(job(id)).await;
        queue.end(&attempt, End::sleeping(HOUR)).await;
    }

    let caller = queue.compensating();
    caller.control(Command::CancelIf(strings(&["cancelled"]), Condition::new(Delayed)), 1).await;
    caller.control(Command::RemoveIf(strings(&["removed"]), Condition::new(Delayed)), 1).await;
    queue.compensate("cancelled").await;
    queue.expect_states(&[("removed", Cancelled)]).await;
}
