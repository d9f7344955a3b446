//! The shortcuts of `sql/routines/jobs/shortcuts.sql` have the effect of the general path.
//!
//! The same random calls go to two schemas, one of which has no shortcuts. The only read is `counts`: others would write
//! the rows that a shortcut has left unwritten, and so hide its mistakes.

mod calls;

use deadpool_postgres::Client;
use mtaio_jobs::__private;
use mtaio_jobs::store::JobStore;
use mtaio_postgres::Schema;
use mtaio_postgres::driver::{Connection, Param};
use serde_json::{Value, json};

use self::calls::{Call, Calls};
use super::{Setup, soak};
use crate::server::{Server, deadpool, unique_schema};

pub(super) const SEEDS: u64 = calls::ODDITIES;
const STEPS: u32 = 50;

const NO_SHORTCUTS: &str = "
    create or replace function mtaio._take_plain(q mtaio.queue_state, stored mtaio.queue_state, request jsonb)
    returns bytea language sql as 'select null::bytea';
    create or replace function mtaio._is_empty_take(q mtaio.queue_state, request jsonb)
    returns boolean language sql as 'select false';
    create or replace function mtaio._push_plain(inout q mtaio.queue_state, pushes mtaio.new_job[], out is_stored boolean)
    language sql as 'select q, false'";

/// A mistake in each function of the shortcuts, as a replacement in their SQL.
const FAULTS: &[(&str, &str)] = &[
    ("at = lease_end,", "at = lease_end + 1,"),
    (
        "g.first_ready[normal] := q.plain_first_ready;",
        "g.first_ready[normal] := q.plain_first_ready + 1;",
    ),
    ("then q.clock + 1 else q.plain_first_ready", "then q.clock + 2 else q.plain_first_ready"),
    ("'wants_overruled' and not", "'wants_overruled' or not"),
    ("ctid), since = q.now where", "ctid) where"),
    ("q.first_lease := least(q.first_lease, q.now + q.lease);\nq.waiting", "q.waiting"),
    (
        "key is null or row_number() over (partition by key order by number) = 1 and (",
        "key is null or (",
    ),
];

/// A schema on the test's clock.
struct Path {
    schema: Schema,
    version: Value,
}

impl Path {
    fn new(fault: Option<(&str, &str)>, changes: &str) -> Self {
        let schema = unique_schema();
        let mut script = schema.migration_sql();
        if let Some((from, to)) = fault {
            assert_eq!(script.matches(from).count(), 1, "{from}");
            script = script.replace(from, to);
        }
        let path = Self { schema, version: Value::Null };
        Server::shared().sql(&script);
        Server::shared().sql(&path.qualify(&[include_str!("install.sql"), changes].concat()));
        path
    }

    fn qualify(&self, sql: &str) -> String {
        sql.replace("mtaio.", &format!("{}.", self.schema.name()))
    }

    /// Returns the reply without its nulls, or the error.
    async fn query(&self, client: &mut Client, sql: &str, params: &[Param<'_>]) -> Value {
        match Connection::query(client, &self.qualify(sql), params).await {
            Ok(None) => Value::Null,
            Ok(Some(reply)) => without_nulls(serde_json::from_slice(&reply).expect("valid JSON")),
            Err(error) => json!({ "error": error.to_string() }),
        }
    }

    /// Makes a call, and then takes a snapshot.
    async fn observe(&mut self, client: &mut Client, queue: &str, call: &Call) -> Observation {
        let mut reply = match call {
            Call::Store(request) | Call::PushIn(request) => {
                let sql = match call {
                    Call::Store(_) => "call mtaio.call(4, $1, null)",
                    _ => "select mtaio.push_in(4, $1)",
                };
                self.query(client, sql, &[bytes(&request.to_string())]).await
            }
            Call::FinishIn { id, fence, result } => {
                let result = Param::Bytes(result.map(str::as_bytes));
                let params = [bytes(queue), bytes(id), Param::Int(Some(*fence)), result];
                self.query(client, "select mtaio.finish_in(4, $1, $2, $3, $4)", &params).await
            }
        };
        let (mut next_due, mut has_new_version) = (None, false);
        if let Some(summary) = reply.get_mut("summary") {
            next_due = summary["next_due"].take().as_u64();
            let version = summary["version"].take();
            has_new_version = version != std::mem::replace(&mut self.version, version.clone());
        }
        let snapshot = self.query(client, "select mtaio.snapshot($1)", &[bytes(queue)]).await;
        Observation { reply, snapshot, next_due: next_due.unwrap_or(u64::MAX), has_new_version }
    }
}

struct Observation {
    reply: Value,
    snapshot: Value,
    next_due: u64,
    has_new_version: bool,
}

impl Observation {
    /// A shortcut may wake a worker needlessly, but never too late.
    fn differs_from(&self, general: &Self) -> Option<String> {
        if self.next_due > general.next_due || (self.next_due == 0) != (general.next_due == 0) {
            return Some(format!("`next_due` is {}, expected {}", self.next_due, general.next_due));
        } else if general.has_new_version && !self.has_new_version {
            return Some("the version is unchanged".to_owned());
        }
        difference("reply", &self.reply, &general.reply)
            .or_else(|| difference("snapshot", &self.snapshot, &general.snapshot))
    }
}

const fn bytes(text: &str) -> Param<'_> {
    Param::Bytes(Some(text.as_bytes()))
}

fn without_nulls(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(without_nulls).collect(),
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
            fields.map(|(name, value)| (name, without_nulls(value))).collect()
        }
        other => other,
    }
}

/// Describes the innermost part in which two values differ.
fn difference(path: &str, found: &Value, expected: &Value) -> Option<String> {
    if found == expected {
        return None;
    }
    let inner = match expected {
        Value::Array(items) => (items.iter().enumerate())
            .find_map(|(i, item)| difference(&format!("{path}[{i}]"), &found[i], item)),
        Value::Object(fields) => (fields.iter())
            .find_map(|(name, field)| difference(&format!("{path}.{name}"), &found[name], field)),
        _ => None,
    };
    inner.or_else(|| Some(format!("{path} is {found}, expected {expected}")))
}

/// Returns the first difference between the paths.
pub(super) async fn compare(
    url: &str,
    fault: Option<(&str, &str)>,
    seeds: u64,
) -> anyhow::Result<Option<String>> {
    let mut client = deadpool(url, 1).get().await?;
    let (mut short, mut general) = (Path::new(fault, ""), Path::new(None, NO_SHORTCUTS));
    for seed in 0..seeds {
        let mut calls = Calls::new(seed);
        (short.version, general.version) = (Value::Null, Value::Null);
        for step in 0..STEPS {
            let call = calls.next();
            client.batch_execute(&format!("set test.now = {}", calls.now)).await?;
            let found = short.observe(&mut client, &calls.queue, &call).await;
            let expected = general.observe(&mut client, &calls.queue, &call).await;
            let may_fail = matches!(call, Call::FinishIn { .. });
            assert!(may_fail || expected.reply["error"].is_null(), "{}", expected.reply);
            assert!(expected.snapshot["error"].is_null(), "{}", expected.snapshot);
            if let Some(difference) = found.differs_from(&expected) {
                return Ok(Some(format!("seed {seed}, step {step}: {difference}")));
            }
            calls.record(&expected.reply["value"]);
        }
    }
    Ok(None)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn random_calls_have_the_same_effect_with_and_without_shortcuts() -> anyhow::Result<()> {
    assert_eq!(compare(&Server::shared().url(), None, SEEDS * u64::from(soak())).await?, None);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_comparison_finds_a_fault_in_each_shortcut() -> anyhow::Result<()> {
    for &fault in FAULTS {
        let difference = compare(&Server::shared().url(), Some(fault), SEEDS).await?;
        println!("{fault:?}: {difference:?}");
        assert!(difference.is_some(), "{fault:?}");
    }
    Ok(())
}

/// More takes than a shortcut leaves unwritten, while the first job keeps running.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_lease_expires_after_many_plain_takes() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (store, queue) = (&setup.store, setup.queue());
    let info = __private::settings_in(&queue, store)?;
    setup.sql("select mtaio.push('jobs', '0') from generate_series(1, 40)");
    for _ in 0..40 {
        assert_eq!(store.take(info, Vec::new(), 1).await?.jobs.len(), 1);
    }
    assert_eq!(setup.rows("jobs where state = 'running' and attempts = 1"), 40);
    assert_eq!(setup.rows("job where state = 'running'"), 32);

    setup.sql(
        "create or replace function mtaio.now_micros() returns bigint language sql as
         $$ select (date_part('epoch', clock_timestamp() + '1 hour') * 1e6)::bigint $$",
    );
    let jobs = store.take(info, Vec::new(), 50).await?.jobs;
    assert_eq!(jobs.iter().filter(|job| job.was_interrupted && job.attempt == 2).count(), 40);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn plain_pushes_empty_takes_and_counts_leave_the_rows_unwritten() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    let info = __private::settings_in(&queue, &setup.store)?;
    queue.push(&1).await?;
    for jobs in [1, 0] {
        assert_eq!(setup.store.take(info, Vec::new(), 1).await?.jobs.len(), jobs);
    }

    queue.push(&2).await?;
    setup.sql("select mtaio.push('jobs', '3')");
    let counts = queue.counts().await?;
    assert_eq!((counts.running, counts.waiting), (1, 2));
    assert_eq!(setup.rows("job where state = 'running'"), 0);

    queue.push(&4).group("g").await?;
    assert_eq!(setup.rows("job where state = 'running'"), 1);
    assert_eq!(super::run_all(&queue).await?, [4, 2, 3]);
    Ok(())
}
