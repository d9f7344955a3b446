// Hands work to a job before a serverless platform freezes the process. It needs serde, mtaio-jobs,
// the `jobs` feature of mtaio-redis, and the `net` feature of mtaio-tokio.
//
// The first Redis call after a long freeze can fail. The node's keepalives couldn't run, so the
// network may have dropped its idle connection. Retry the call, and give each push an id.

use mtaio::Runtime;
use mtaio::error::FlattenErr;
use mtaio::policy::Retry;
use mtaio_jobs::{JobKind, Jobs};
use mtaio_redis::{RedisNode, jobs::RedisJobs};

#[derive(serde::Serialize, serde::Deserialize)]
struct Welcome(String);

impl JobKind for Welcome {
    const NAME: &str = "welcome";
}

/// Your request handler.
async fn sign_up(rt: &impl Runtime, jobs: &Jobs, user: &str) -> anyhow::Result<()> {
    let job = &Welcome(user.to_owned());
    let retry = Retry::builder().only_retryable().build()?;
    // With an id, the retry can't create a second job.
    retry.run(rt, |_| jobs.push(job).id(user).into_future()).await.flatten_err()?;
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = mtaio_tokio::Tokio::current()?;
    let node = RedisNode::builder("redis://localhost".parse()?).connect(&rt)?;
    let jobs = Jobs::builder(&rt, RedisJobs::new(&node)).declare::<Welcome>().build()?;
    sign_up(&rt, &jobs, "ada").await
}
