//! A queue with everything that calls leave to later calls, which a migration has to preserve.

use mtaio_postgres::Schema;
use serde_json::{Value, json};

use crate::server::{Server, unique_schema};
use crate::versions::version_sql;

const QUEUE: &str = "leftovers";
const HOUR_MICROS: u64 = 3_600_000_000;

/// Jobs 1 to 3 are running with unwritten rows, and a transaction has finished job 2. Job 4 is
/// waiting, and job 5 is in the inbox.
pub(crate) struct Leftovers<'a> {
    server: &'a Server,
    schema: Schema,
    running: Vec<Value>,
}

impl<'a> Leftovers<'a> {
    pub(crate) fn create(server: &'a Server, schema: Schema) -> Self {
        let mut this = Self { server, schema, running: Vec::new() };
        this.push(1, 4);
        this.running = this.take(&[], "succeeded", 3);
        let fence = &this.running[1]["fence"];
        this.sql(&format!("select mtaio.finish_in(4, '{QUEUE}', '2', {fence}, 'done')"));
        this.push(5, 5);

        let deferred = this.sql(&format!(
            "select (unwritten_takes[1]).lease_end = first_lease, plain_ready,
               (select count(*) from mtaio.job_inbox where queue = q.name),
               (select count(*) from mtaio.job_attempt where queue = q.queue and status = 'finished')
             from mtaio.queue_state q where name = '{QUEUE}'"
        ));
        assert_eq!(deferred, "t|1|1|1");
        this
    }

    pub(crate) fn assert_whole(self) {
        let mut jobs = self.take(&self.running[..1], "succeeded", 9);
        self.take(&self.running[1..], "failed", 0);
        jobs.extend(self.take(&[], "succeeded", 9));
        let payloads = Vec::from_iter(jobs.iter().map(|job| job["payload"].clone()));
        assert_eq!(payloads, [r"\x34", r"\x35", r"\x33"], "only job 3 should run again");

        assert!(self.take(&jobs, "succeeded", 9).is_empty());
        let ended = self.sql(&format!(
            "select id, attempts, result from mtaio.jobs
             where queue = '{QUEUE}' and state = 'succeeded' order by id"
        ));
        assert_eq!(ended, "1|1|\n2|1|done\n3|2|\n4|1|\n5|1|");
    }

    fn push(&self, first: u32, last: u32) {
        self.sql(&format!(
            "select mtaio.push('{QUEUE}', to_jsonb(n), n::text) from generate_series({first}, {last}) n"
        ));
    }

    /// Ends attempts with this kind of outcome, and returns the next jobs.
    fn take(&self, ended: &[Value], kind: &str, limit: u32) -> Vec<Value> {
        let outcome = |job: &Value| json!({ "id": job["id"], "fence": job["fence"], "kind": kind, "delay": 0 });
        let request = json!({
            "op": "take", "queue": QUEUE, "is_write": true, "settings": { "lease": HOUR_MICROS, "max_jobs": 9 },
            "outcomes": Value::from_iter(ended.iter().map(outcome)), "limit": limit, "wants_overruled": true,
        });
        let reply = self.sql(&format!("call mtaio.call(4, convert_to('{request}', 'UTF8'), null)"));
        let jobs =
            self.sql(&format!("select convert_from('{reply}', 'UTF8')::json->'value'->'jobs'"));
        serde_json::from_str(&jobs).expect("valid JSON")
    }

    fn sql(&self, statements: &str) -> String {
        self.server.sql(&statements.replace("mtaio.", &format!("{}.", self.schema.name())))
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn unread_pushes_unwritten_takes_and_finished_attempts_of_version_5_migrate_whole() {
    let (server, schema) = (Server::shared(), unique_schema());
    server.sql(&version_sql::<5>(&schema));
    let leftovers = Leftovers::create(server, schema.clone());
    server.sql(&schema.migration_sql());
    leftovers.assert_whole();
}
