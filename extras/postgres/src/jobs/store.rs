//! The methods of [`JobStore`].

use std::any::Any;
use std::pin::Pin;

use mtaio_jobs::store::{
    Command, Counts, DeadJob, Detail, Ended, Filter, GroupQuery, GroupStatus, Hold, JobRecord,
    JobStore, NewJob, Pushed, QueueInfo, RecordPage, StoreError, StoreFuture, Taken, Update,
};
use serde::de::DeserializeOwned;

use super::reply::{Group, HoldReply, Page, Record, Take};
use super::request::Request;
use super::{PostgresJobs, pushes, reply};
use crate::driver::{DriverError, Param};
use crate::error::INTERNAL_ERROR;

/// How many jobs one call reads with their payloads, so that replies stay small.
const MAX_FULL_RECORDS: usize = 32;

/// The names are in the hex format, whatever the session's `bytea_output` is.
const QUEUE_NAMES: &str = "select convert_to(coalesce(json_agg(chr(92) || 'x' || encode(name, 'hex')), '[]')::text, 'UTF8') \
                           from (select name from mtaio.queue order by id limit $1) queues";

impl PostgresJobs {
    async fn value<T: DeserializeOwned>(
        &self,
        queue: &QueueInfo,
        request: Request,
    ) -> Result<T, StoreError> {
        Ok(self.client.call(queue, request).await?.value)
    }

    async fn records(
        &self,
        queue: &QueueInfo,
        ids: Vec<String>,
        detail: Detail,
        request: fn(&[String], bool) -> Request,
    ) -> Result<Vec<Option<JobRecord>>, StoreError> {
        let is_full = detail == Detail::Full;
        let mut records = Vec::with_capacity(ids.len());
        for ids in ids.chunks(if is_full { MAX_FULL_RECORDS } else { usize::MAX }) {
            let found: Vec<Option<Record>> = self.value(queue, request(ids, is_full)).await?;
            records.extend(found.into_iter().map(|record| record.map(JobRecord::from)));
        }
        Ok(records)
    }

    async fn send_updates(
        &self,
        queue: &QueueInfo,
        updates: &[Update],
    ) -> Result<Vec<Hold>, StoreError> {
        self.value::<Vec<HoldReply>>(queue, Request::update(queue, updates)).await.map(convert)
    }

    /// Resends updates after an internal error, and reports a refusal if only they fail.
    ///
    /// Workers store no outcome and take no job while progress fails with a retryable error.
    async fn resend_updates(
        &self,
        queue: &QueueInfo,
        updates: &[Update],
    ) -> Result<Vec<Hold>, StoreError> {
        // During a pooler's outage, this fails too.
        self.counts(queue).await?;

        let result = self.send_updates(queue, updates).await;
        result.map_err(|error| match internal_error(&error) {
            Some(cause) => StoreError::refused(cause.to_string()),
            None => error,
        })
    }
}

/// Returns the cause of an error, if it is an [`INTERNAL_ERROR`].
fn internal_error(error: &StoreError) -> Option<&DriverError> {
    let StoreError::Unavailable { source } = error else { return None };
    source.downcast_ref::<DriverError>().filter(|cause| cause.sqlstate() == Some(INTERNAL_ERROR))
}

impl JobStore for PostgresJobs {
    fn storage_location(&self) -> Option<String> {
        Some(format!("the PostgreSQL schema {:?}", self.client.database.schema.name()))
    }

    // A take can't tell a delay from a long stay in the inbox, so `expire_after` needs it stored.
    fn wants_every_delay(&self) -> bool {
        true
    }

    fn queue_names<'a>(&'a self, _: &'a QueueInfo, limit: usize) -> StoreFuture<'a, Vec<String>> {
        Box::pin(async move {
            let limit = [Param::Int(i64::try_from(limit).ok())];
            let names = self.client.database.query(QUEUE_NAMES, &limit).await?;
            let names: Vec<reply::Text> = reply::decode(names.as_deref())?;
            Ok(names.into_iter().map(|name| name.0).collect())
        })
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }

    fn push<'a>(&'a self, queue: &'a QueueInfo, job: NewJob) -> StoreFuture<'a, Pushed> {
        Box::pin(async move {
            let result = pushes::push_all(&self.client, queue, vec![job]).await?.pop();
            result.unwrap_or_else(|| {
                Err(StoreError::damaged("PostgreSQL returned no result for a push"))
            })
        })
    }

    fn push_all<'a>(
        &'a self,
        queue: &'a QueueInfo,
        jobs: Vec<NewJob>,
    ) -> StoreFuture<'a, Vec<Result<Pushed, StoreError>>> {
        Box::pin(pushes::push_all(&self.client, queue, jobs))
    }

    fn take<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ended: Vec<Ended>,
        most: usize,
    ) -> StoreFuture<'a, Taken> {
        Box::pin(async move {
            let request = Request::take(queue, &ended, most)?;
            let take = self.client.watch.begin_take(queue.name());
            let generation = self.client.watch.begin_rearming(queue.name());
            let request = if generation.is_some() { request.rearming() } else { request };
            let reply = self.client.call::<Take>(queue, request).await?;
            if let Some((generation, silent_commits)) = generation.zip(reply.silent_commits) {
                self.client.watch.record_rearming(queue.name(), generation, silent_commits);
            }

            let mut taken = Taken::new(convert(reply.value.jobs), reply.summary.counts());
            let overruled = reply.value.overruled.into_iter();
            taken.overruled = overruled.map(|(fence, reason)| (fence, reason.into())).collect();
            taken.next_due = reply.summary.next_due();
            taken.version = reply.summary.version;
            taken.is_watched = true;
            take.record(&taken);
            Ok(taken)
        })
    }

    fn leave<'a>(&'a self, queue: &'a QueueInfo) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(self.client.watch.leave(queue.name()))
    }

    fn wait<'a>(
        &'a self,
        queue: &'a QueueInfo,
        since: u64,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(self.client.watch.wait(queue, since))
    }

    fn update<'a>(
        &'a self,
        queue: &'a QueueInfo,
        updates: Vec<Update>,
    ) -> StoreFuture<'a, Vec<Hold>> {
        Box::pin(async move {
            let has_progress = updates.iter().any(|update| update.progress.is_some());
            match self.send_updates(queue, &updates).await {
                Err(error) if has_progress && internal_error(&error).is_some() => {
                    self.resend_updates(queue, &updates).await
                }
                result => result,
            }
        })
    }

    fn dead<'a>(
        &'a self,
        queue: &'a QueueInfo,
        mut after: u64,
        most: usize,
    ) -> StoreFuture<'a, Vec<DeadJob>> {
        Box::pin(async move {
            let mut jobs: Vec<DeadJob> = Vec::new();
            while jobs.len() < most {
                let limit = (most - jobs.len()).min(MAX_FULL_RECORDS);
                let page: Page = self.value(queue, Request::dead(after, limit)).await?;
                jobs.extend(page.jobs.into_iter().map(DeadJob::from));
                let Some(last) = jobs.last().filter(|_| page.next.is_some()) else { break };
                after = last.number;
            }
            Ok(jobs)
        })
    }

    fn retry<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        Box::pin(self.value(queue, Request::retry(&ids)))
    }

    fn remove<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        Box::pin(self.value(queue, Request::remove(&ids)))
    }

    fn counts<'a>(&'a self, queue: &'a QueueInfo) -> StoreFuture<'a, Counts> {
        Box::pin(async move {
            Ok(self.client.call::<()>(queue, Request::counts()).await?.summary.counts())
        })
    }

    fn find<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
        Box::pin(self.records(queue, ids, detail, Request::find))
    }

    fn find_durable<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
        Box::pin(self.records(queue, ids, detail, Request::find_durable))
    }

    fn list<'a>(
        &'a self,
        queue: &'a QueueInfo,
        filter: Filter,
        after: Option<String>,
        limit: usize,
    ) -> StoreFuture<'a, RecordPage> {
        Box::pin(async move {
            let after = after.as_deref().map_or(Ok([0, 0]), parse_position)?;
            let mut records = RecordPage::default();
            if let Some(request) = Request::list(&filter, after, limit) {
                let page: Page = self.value(queue, request).await?;
                records.jobs = convert(page.jobs);
                records.next = page.next.map(|[at, number]| format!("{at}.{number}"));
            }
            Ok(records)
        })
    }

    fn control<'a>(&'a self, queue: &'a QueueInfo, command: Command) -> StoreFuture<'a, usize> {
        Box::pin(async move { self.value(queue, Request::control(queue, &command)?).await })
    }

    fn groups<'a>(
        &'a self,
        queue: &'a QueueInfo,
        query: GroupQuery,
    ) -> StoreFuture<'a, Vec<GroupStatus>> {
        Box::pin(async move {
            self.value::<Vec<Group>>(queue, Request::groups(&query)?).await.map(convert)
        })
    }
}

fn convert<A: Into<B>, B>(items: Vec<A>) -> Vec<B> {
    items.into_iter().map(Into::into).collect()
}

fn parse_position(text: &str) -> Result<[i64; 2], StoreError> {
    let numbers = text.split_once('.');
    let position = numbers.and_then(|(at, number)| Some([at.parse().ok()?, number.parse().ok()?]));
    position.ok_or_else(|| {
        StoreError::refused(
            "invalid `after`, expected the `next` of an earlier page of the same list",
        )
    })
}
