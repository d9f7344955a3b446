//! The store as of commit 5486bf56: its script, and the calls that change jobs. Jobs have no groups or attributes.

use std::pin::Pin;
use std::time::{Duration, UNIX_EPOCH};

use mtaio_jobs::store::{
    Command, Counts, DeadJob, End, Ended, Feature, Hold, JobStore, NewJob, Pushed, QueueInfo,
    Start, Started, StoreError, StoreFuture, StoredStep, Taken, Update,
};
use mtaio_redis::{RedisNode, Script, ScriptNode};
use mtaio_runtime::RuntimeExt;
use mtaio_test::ms;

const SCRIPT: Script = Script::new(
    include_str!("../../common/second_jobs.lua"),
    "6af37bbae978d011cbe2431f93c513b12fd2d557",
);

/// The suffixes of the keys, separated by spaces. The first one is empty.
const KEYS: &str = " :jobs :payloads :lines :ready :delayed :running :dead :ended :succeeded :cancelled \
    :results :details :index :groups :busiest :blocked :wakeups";
const MAX_REPLY_BYTES: &str = "4194304";

#[derive(Clone)]
pub(super) struct SecondRelease(pub(super) RedisNode);

struct Reply(std::vec::IntoIter<Vec<u8>>);

impl Reply {
    fn text(&mut self) -> String {
        String::from_utf8(self.0.next().unwrap()).unwrap()
    }

    fn number(&mut self) -> u64 {
        self.text().parse().unwrap()
    }

    fn counts(&mut self) -> Counts {
        let mut counts = Counts::default();
        (counts.groups, counts.blocked_groups) = (self.number(), self.number());
        [counts.waiting, counts.running, counts.delayed, counts.dead, counts.remembered] =
            std::array::from_fn(|_| self.number());
        let (_delay, _is_paused) = (self.text(), self.text());
        counts
    }

    fn started(&mut self) -> Started {
        let (id, numbers) = (self.text(), self.text());
        let numbers: Vec<u64> = numbers.split(' ').map(|number| number.parse().unwrap()).collect();
        let (key, _group, error) = (self.text(), self.text(), self.text());
        let mut started = Started::new(numbers[1], id, self.text());
        started.was_interrupted = numbers[0] == 1;
        started.attempt = numbers[2].try_into().unwrap();
        started.pushed_at = Some(UNIX_EPOCH + Duration::from_micros(numbers[4]));
        started.key = Some(key).filter(|key| !key.is_empty());
        started.last_error = error.strip_prefix('!').map(Into::into);
        let _attributes = self.text();
        started.steps =
            (0..self.number()).map(|_| StoredStep::new(self.text(), self.text())).collect();
        started
    }
}

impl SecondRelease {
    async fn call(
        &self,
        queue: &QueueInfo,
        method: &str,
        arguments: Vec<String>,
    ) -> Result<Reply, StoreError> {
        let keys = KEYS.split(' ').map(|key| format!("mtaio:jobs:{{{}}}{key}", queue.name()));
        let keys: Vec<String> = keys.collect();
        let limits =
            [queue.max_jobs(), queue.max_dead(), queue.max_remembered(), queue.max_result_bytes()];
        let mut all = vec![method.to_owned(), micros(queue.lease())];
        all.extend(limits.map(|limit| limit.to_string()));
        all.extend([micros(queue.group_limits().max_priority_wait), String::new()]);
        all.extend(arguments);
        let [keys, all] =
            [&keys, &all].map(|texts| texts.iter().map(String::as_bytes).collect::<Vec<_>>());
        let reply = self.0.run_text_script(&SCRIPT, &keys, &all).await;
        // The first three strings are about wakeups.
        Ok(Reply(reply.map_err(StoreError::unavailable)?.split_off(3).into_iter()))
    }

    fn change<'a>(
        &'a self,
        queue: &'a QueueInfo,
        method: &'a str,
        ids: Vec<String>,
    ) -> StoreFuture<'a, usize> {
        Box::pin(async move { Ok(self.call(queue, method, ids).await?.text().parse().unwrap()) })
    }
}

fn micros(time: Duration) -> String {
    time.as_micros().to_string()
}

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap()
}

impl JobStore for SecondRelease {
    fn push<'a>(&'a self, queue: &'a QueueInfo, job: NewJob) -> StoreFuture<'a, Pushed> {
        Box::pin(async move {
            let replace = job.replace.map(|replace| replace.max_postponement.map(micros));
            let replace = replace.map(|limit| format!("!{}", limit.unwrap_or_default()));
            let mut arguments = vec!["0".into(), "0".into(), job.id, job.key.unwrap_or_default()];
            arguments.extend([text(job.payload), micros(job.delay), micros(job.remember)]);
            arguments.extend([
                String::new(),
                String::new(),
                "2".into(),
                replace.unwrap_or_default(),
            ]);
            let mut reply = self.call(queue, "push", arguments).await?;
            Ok(Pushed::new(reply.text().starts_with('1'), reply.counts()))
        })
    }

    fn take<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ended: Vec<Ended>,
        most: usize,
    ) -> StoreFuture<'a, Taken> {
        let mut arguments = vec![most.to_string(), MAX_REPLY_BYTES.into(), "0".into()];
        for Ended { start, end } in ended {
            let (how, delay, error) = match end {
                End::Finished => ("finished", Duration::ZERO, String::new()),
                End::Failed { retry_after, error, .. } => ("failed", retry_after, error),
                End::GivenUp { error, .. } => ("given up", Duration::ZERO, error),
                End::GivenBack => ("given back", Duration::ZERO, String::new()),
                End::Postponed { delay, reason, .. } => ("postponed", delay, reason),
                End::Snoozed { delay, .. } => ("snoozed", delay, String::new()),
                other => panic!("{other:?}"),
            };
            arguments.extend([start.id, start.fence.to_string(), how.into(), micros(delay), error]);
        }
        Box::pin(async move {
            let mut reply = self.call(queue, "take", arguments).await?;
            let _now = reply.number();
            let jobs = (0..reply.number()).map(|_| reply.started()).collect();
            let mut taken = Taken::new(jobs, reply.counts());
            taken.next_due = Some(Duration::from_micros(reply.number()));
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
        Box::pin(async move {
            let holds = self.update(queue, starts.into_iter().map(Update::new).collect()).await?;
            Ok(holds.into_iter().map(|hold| hold != Hold::Lost).collect())
        })
    }

    fn dead<'a>(
        &'a self,
        queue: &'a QueueInfo,
        after: u64,
        most: usize,
    ) -> StoreFuture<'a, Vec<DeadJob>> {
        Box::pin(async move {
            let arguments = vec![after.to_string(), most.to_string(), MAX_REPLY_BYTES.into()];
            let reply: Vec<_> = self.call(queue, "dead", arguments).await?.0.map(text).collect();
            let job = |job: &[String]| {
                DeadJob::new(job[0].parse().unwrap(), &job[2], &*job[4], &job[6][1..])
            };
            Ok(reply.chunks(7).map(job).collect())
        })
    }

    fn repeat<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        self.change(queue, "retry", ids)
    }

    fn remove<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        self.change(queue, "remove", ids)
    }

    fn counts<'a>(&'a self, queue: &'a QueueInfo) -> StoreFuture<'a, Counts> {
        Box::pin(async move { Ok(self.call(queue, "counts", Vec::new()).await?.counts()) })
    }

    fn supports(&self, feature: Feature) -> bool {
        matches!(feature, Feature::Control | Feature::Steps)
    }

    fn update<'a>(
        &'a self,
        queue: &'a QueueInfo,
        updates: Vec<Update>,
    ) -> StoreFuture<'a, Vec<Hold>> {
        let mut arguments = Vec::new();
        for Update { start, renews, steps, .. } in updates {
            arguments.extend([start.id, start.fence.to_string(), u8::from(renews).to_string()]);
            arguments.extend([String::new(), steps.len().to_string()]);
            arguments.extend(steps.into_iter().flat_map(|step| [step.name, text(step.value)]));
        }
        let hold = |word: Vec<u8>| match &*word {
            b"held" => Hold::Held,
            b"cancelled" => Hold::Cancelled,
            _ => Hold::Lost,
        };
        Box::pin(
            async move { Ok(self.call(queue, "update", arguments).await?.0.map(hold).collect()) },
        )
    }

    fn control<'a>(&'a self, queue: &'a QueueInfo, command: Command) -> StoreFuture<'a, usize> {
        let Command::Cancel(ids) = command else { panic!("{command:?}") };
        self.change(queue, "cancel", ids)
    }
}
