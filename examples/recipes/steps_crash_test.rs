// Checks that a job charges exactly once, wherever its process crashes. It needs `mtaio-jobs` with
// its `testing` feature.
//
// `record_with_key` models a service that deduplicates calls by their idempotency key, and `record`
// one that doesn't. If you change this test to use `record`, it finds the double charge, and prints
// how to replay that run. To test an undo, add
// `.on_cancel(undo).cancel_after("charge").expect(["refund"])`.
//
// Real I/O and tokio's timers don't work in the simulator. Use mocks, and take the runtime from
// `effects.rt()`.

use mtaio_jobs::testing::{CrashTest, Effects};
use mtaio_jobs::{Job, JobError, JobExt, JobQueue};

async fn fulfill(job: Job<u64>, effects: Effects) -> Result<(), JobError> {
    job.step("charge", async |step| {
        effects.record_with_key("charge", step.idempotency_key()).await;
        anyhow::Ok(())
    })
    .await
}

#[test]
fn charges_exactly_once() {
    CrashTest::new(JobQueue::builder("orders"), 1_999).expect(["charge"]).check(fulfill);
}
