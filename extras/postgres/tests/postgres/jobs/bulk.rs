//! Calls that concern many jobs.

use mtaio_jobs::JobState;
use mtaio_jobs::store::{Command, Condition, JobStore};

use super::Setup;

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn bulk_actions_check_the_state_of_each_job() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    let (info, _) = queue.push(&0).into_new_job()?;
    queue.push(&0).id("started").await?;
    setup.store.take(info, Vec::new(), 1).await?;

    for command in [Command::CancelIf, Command::RemoveIf] {
        let command = command(vec!["started".into()], Condition::new(JobState::Waiting));
        assert_eq!(setup.store.control(info, command).await?, 0);
    }
    queue.push(&1).await?;
    assert_eq!(queue.select(JobState::Waiting).cancel().await?, 1);
    queue.push(&2).await?;
    assert_eq!(queue.select(JobState::Waiting).remove().await?, 1);

    let status = queue.status("started").await?;
    assert_eq!((status.state, status.is_cancelling), (JobState::Running, false));
    Ok(())
}
