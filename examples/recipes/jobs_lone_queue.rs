// A `JobQueue` without `Jobs`, for a program with one type of job, or a handler that borrows local
// data. It needs `mtaio-jobs`.
//
// All jobs run in the task that awaits `run`. To give each job its own task, add `.spawned()`. To
// keep several queues in one store, pass a clone of the store to each queue.
//
// Don't put a limiter inside the handlers to make several queues share workers. Jobs would time out
// while they wait for the limiter. Move to `Jobs` instead. To keep a queue's stored jobs, give the
// kind the queue's name and codec, and give each schedule its old `name`.

use std::time::Duration;

use mtaio::{CancellationToken, Runtime};
use mtaio_jobs::{FileStore, Job, JobQueue};

async fn greet(rt: &impl Runtime, template: &str, stop: &CancellationToken) -> anyhow::Result<()> {
    let greetings = JobQueue::<String>::builder("greetings")
        .timeout(Duration::from_mins(1))
        .build(rt, FileStore::open("jobs.db")?)?;
    greetings.push(&"Ada".to_owned()).await?;

    let render = async |name: Job<String>| {
        println!("{}", template.replace("{name}", &name));
        anyhow::Ok(())
    };
    greetings.run(32, render).until(stop).await.into_result()?;
    Ok(())
}
