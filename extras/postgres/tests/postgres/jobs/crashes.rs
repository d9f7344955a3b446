//! Jobs whose workers have crashed.

use mtaio_jobs::store::JobStore;
use mtaio_jobs::{__private, JobState};

use super::{Setup, builder, ms};

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_job_whose_last_attempt_crashed_has_no_extra_attempt() -> anyhow::Result<()> {
    let setup = Setup::new();
    let crashing = setup.build(builder().lease(ms(1_000)));
    crashing.push(&1).id("a").await?;
    setup.store.take(__private::settings_in(&crashing, &setup.store)?, Vec::new(), 1).await?;

    let queue = setup.build(builder().max_attempts(1));
    queue.run(1, async |_| anyhow::Ok(())).until_empty().await.into_result()?;
    let status = queue.status("a").await?;
    assert_eq!((status.state, status.attempts), (JobState::Dead, 1));
    Ok(())
}
