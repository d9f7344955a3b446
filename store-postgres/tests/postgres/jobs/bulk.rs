//! Calls that concern many jobs.

use mtaio_jobs::JobState;
use mtaio_jobs::store::{Command, Condition, JobStore, StoreError};

use super::Setup;

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn bulk_actions_work_on_version_4_and_check_states_once_migrated() -> anyhow::Result<()> {
    let setup = Setup::version_4();
    let queue = setup.queue();
    let (info, _) = queue.push(&0).into_new_job()?;
    queue.push(&0).id("started").await?;
    setup.store.take(info, Vec::new(), 1).await?;

    for is_migrated in [false, true] {
        for command in [Command::CancelIf, Command::RemoveIf] {
            let command = command(vec!["started".into()], Condition::new(JobState::Waiting));
            match setup.store.control(info, command).await {
                Err(StoreError::Unsupported { .. }) => assert!(!is_migrated),
                reply => assert_eq!((reply?, is_migrated), (0, true)),
            }
        }
        queue.push(&1).await?;
        assert_eq!(queue.select(JobState::Waiting).cancel().await?, 1);
        queue.push(&2).await?;
        assert_eq!(queue.select(JobState::Waiting).remove().await?, 1);
        setup.store.migrate().await?;
    }

    let status = queue.status("started").await?;
    assert_eq!((status.state, status.is_cancelling), (JobState::Running, false));
    Ok(())
}
