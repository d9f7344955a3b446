//! Looking up jobs and groups.

use mtaio_jobs::store::{
    DeadJob, Detail, Filter, GroupQuery, GroupStatus, JobRecord, JobState, QueueInfo, RecordPage,
    StoreError,
};

use super::reply::{STATES, invalid_cursor};
use super::script::{ANY, Call, MAX_BATCH, MAX_REPLY_BYTES};
use super::store::RedisJobs;

/// The maximum number of jobs or groups in a list.
const MAX_PAGE: usize = 1_000;

impl RedisJobs {
    pub(super) async fn find_jobs(
        &self,
        info: &QueueInfo,
        ids: &[String],
        detail: Detail,
    ) -> Result<Vec<Option<JobRecord>>, StoreError> {
        let mut records = Vec::with_capacity(ids.len());
        while records.len() < ids.len() {
            let left = &ids[records.len()..];
            let mut call = Call::new("find", info);
            call.flag(detail == Detail::Full).number(MAX_REPLY_BYTES);
            call.all(&left[..left.len().min(MAX_BATCH)]);
            let mut reply = self.call(info, &call).await?;
            // The reply has at least one record, and omits those that don't fit.
            loop {
                let record = reply.record(detail)?;
                records.push((record.state != JobState::Unknown).then_some(record));
                if reply.is_empty() {
                    break;
                }
            }
        }
        Ok(records)
    }

    pub(super) async fn list_jobs(
        &self,
        info: &QueueInfo,
        filter: Filter,
        after: Option<String>,
        limit: usize,
    ) -> Result<RecordPage, StoreError> {
        let (state, group) = match &filter {
            Filter::State(state) => (state_name(*state), ANY),
            Filter::Group { name, state } => (state.map_or(ANY, state_name), &**name),
        };
        let cursor = after.map(|after| from_hex(&after).ok_or_else(invalid_cursor)).transpose()?;
        let mut call = Call::new("list", info);
        call.bytes(state).bytes(group).bytes(cursor.unwrap_or_default());
        call.count(limit.clamp(1, MAX_PAGE));
        let mut reply = self.call(info, &call).await?;
        let mut page = RecordPage::default();
        page.next = Some(to_hex(&reply.bytes()?)).filter(|next| !next.is_empty());
        while !reply.is_empty() {
            page.jobs.push(reply.record(Detail::Summary)?);
        }
        Ok(page)
    }

    pub(super) async fn dead_jobs(
        &self,
        info: &QueueInfo,
        after: u64,
        most: usize,
    ) -> Result<Vec<DeadJob>, StoreError> {
        let mut jobs: Vec<DeadJob> = Vec::new();
        while jobs.len() < most {
            let mut call = Call::new("dead", info);
            call.number(jobs.last().map_or(after, |job| job.number));
            call.count((most - jobs.len()).min(MAX_BATCH)).number(MAX_REPLY_BYTES);
            let mut reply = self.call(info, &call).await?;
            if reply.is_empty() {
                break;
            }
            while !reply.is_empty() {
                jobs.push(reply.dead_job()?);
            }
        }
        Ok(jobs)
    }

    pub(super) async fn find_groups(
        &self,
        info: &QueueInfo,
        query: GroupQuery,
    ) -> Result<Vec<GroupStatus>, StoreError> {
        let mut call = Call::new("groups", info);
        match query {
            GroupQuery::Named(name) => call.bytes("named").bytes(name),
            GroupQuery::Busiest(limit) => call.bytes("busiest").count(limit.min(MAX_PAGE)),
            GroupQuery::Blocked(limit) => call.bytes("blocked").count(limit.min(MAX_PAGE)),
            other => return Err(StoreError::refused(format!("unsupported query {other:?}"))),
        };
        let mut reply = self.call(info, &call).await?;
        let mut groups = Vec::new();
        while !reply.is_empty() {
            groups.push(reply.group()?);
        }
        Ok(groups)
    }
}

fn state_name(state: JobState) -> &'static str {
    STATES.iter().find(|(_, known)| *known == state).map_or("unknown", |(name, _)| name)
}

fn to_hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    let bytes = pairs.iter().map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?));
    bytes.collect::<Option<Vec<u8>>>().filter(|bytes| !bytes.is_empty())
}
