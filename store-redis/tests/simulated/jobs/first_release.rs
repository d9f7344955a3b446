//! The store as of commit 1b6d3ad6: its script, and the calls that it made.

use std::pin::Pin;
use std::time::Duration;

use mtaio_jobs::store::{
    Counts, DeadJob, End, Ended, JobStore, NewJob, Pushed, QueueInfo, Start, Started, StoreError,
    StoreFuture, Taken,
};
use mtaio_redis::{RedisNode, Script, ScriptNode};
use mtaio_runtime::RuntimeExt;
use mtaio_test::ms;

const SCRIPT: Script = Script::new(
    include_str!("../../common/first_jobs.lua"),
    "0e815bf8ee7e6299758106ee0f1706033a72a6fc",
);

#[derive(Clone)]
pub(super) struct FirstRelease(pub(super) RedisNode);

impl FirstRelease {
    async fn call(
        &self,
        queue: &QueueInfo,
        method: &str,
        arguments: Vec<String>,
    ) -> Result<Vec<String>, StoreError> {
        let keys = [
            "",
            ":jobs",
            ":payloads",
            ":lines",
            ":ready",
            ":delayed",
            ":running",
            ":dead",
            ":ended",
        ];
        let keys = keys.map(|key| format!("mtaio:jobs:{{{}}}{key}", queue.name()));
        let limits = [queue.max_jobs(), queue.max_dead(), queue.max_remembered()];
        let mut all = vec![method.to_owned(), micros(queue.lease())];
        all.extend(limits.map(|limit| limit.to_string()));
        all.extend(arguments);
        let all: Vec<&[u8]> = all.iter().map(String::as_bytes).collect();
        match self.0.run_text_script(&SCRIPT, &keys.each_ref().map(String::as_bytes), &all).await {
            Ok(reply) => {
                Ok(reply.into_iter().map(|text| String::from_utf8(text).unwrap()).collect())
            }
            Err(error) if error.to_string().contains("NEWER 2") => {
                Err(StoreError::Newer { found: 2, supported: 1 })
            }
            Err(error) => Err(StoreError::unavailable(error)),
        }
    }

    async fn change(
        &self,
        queue: &QueueInfo,
        method: &str,
        ids: Vec<String>,
    ) -> Result<usize, StoreError> {
        Ok(self.call(queue, method, ids).await?[0].parse().unwrap())
    }
}

fn micros(time: Duration) -> String {
    time.as_micros().to_string()
}

fn counts(reply: &[String]) -> Counts {
    let mut counts = Counts::default();
    [counts.waiting, counts.running, counts.delayed, counts.dead, counts.remembered] =
        std::array::from_fn(|i| reply[i].parse().unwrap());
    counts
}

impl JobStore for FirstRelease {
    fn push<'a>(&'a self, queue: &'a QueueInfo, job: NewJob) -> StoreFuture<'a, Pushed> {
        Box::pin(async move {
            let (key, payload) =
                (job.key.unwrap_or_default(), String::from_utf8(job.payload).unwrap());
            let arguments =
                vec!["0".into(), job.id, key, payload, micros(job.delay), micros(job.remember)];
            let reply = self.call(queue, "push", arguments).await?;
            Ok(Pushed::new(reply[0] == "1", counts(&reply[1..])))
        })
    }

    fn take<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ended: Vec<Ended>,
        most: usize,
    ) -> StoreFuture<'a, Taken> {
        let mut arguments = vec![most.to_string(), "4194304".into()];
        for Ended { start, end } in ended {
            let (how, delay, error) = match end {
                End::Finished => ("finished", Duration::ZERO, String::new()),
                End::Failed { retry_after, error, .. } => ("failed", retry_after, error),
                End::GivenUp { error, .. } => ("given up", Duration::ZERO, error),
                End::GivenBack => ("given back", Duration::ZERO, String::new()),
                other => panic!("{other:?}"),
            };
            arguments.extend([start.id, start.fence.to_string(), how.into(), micros(delay), error]);
        }
        Box::pin(async move {
            let reply = self.call(queue, "take", arguments).await?;
            let jobs = reply[7..].chunks(7).map(|job| {
                let mut started = Started::new(job[0].parse().unwrap(), &job[2], &*job[4]);
                started.attempt = job[1].parse().unwrap();
                started.key = Some(job[3].clone()).filter(|key| !key.is_empty());
                started
            });
            let mut taken = Taken::new(jobs.collect(), counts(&reply[1..]));
            taken.next_due = Some(Duration::from_micros(reply[0].parse().unwrap()));
            Ok(taken)
        })
    }

    fn wait<'a>(
        &'a self,
        queue: &'a QueueInfo,
        _since: u64,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(queue.rt().sleep(ms(100)))
    }

    fn renew<'a>(&'a self, queue: &'a QueueInfo, starts: Vec<Start>) -> StoreFuture<'a, Vec<bool>> {
        let arguments = starts.into_iter().flat_map(|start| [start.id, start.fence.to_string()]);
        Box::pin(async move {
            let reply = self.call(queue, "renew", arguments.collect()).await?;
            Ok(reply.iter().map(|held| held == "1").collect())
        })
    }

    fn dead<'a>(
        &'a self,
        queue: &'a QueueInfo,
        after: u64,
        most: usize,
    ) -> StoreFuture<'a, Vec<DeadJob>> {
        Box::pin(async move {
            let arguments = vec![after.to_string(), most.to_string(), "4194304".into()];
            let reply = self.call(queue, "dead", arguments).await?;
            let job = |job: &[String]| {
                DeadJob::new(job[0].parse().unwrap(), &job[2], &*job[4], &job[6][1..])
            };
            Ok(reply.chunks(7).map(job).collect())
        })
    }

    fn repeat<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        Box::pin(self.change(queue, "repeat", ids))
    }

    fn remove<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        Box::pin(self.change(queue, "remove", ids))
    }

    fn counts<'a>(&'a self, queue: &'a QueueInfo) -> StoreFuture<'a, Counts> {
        Box::pin(async move { Ok(counts(&self.call(queue, "counts", Vec::new()).await?)) })
    }
}
