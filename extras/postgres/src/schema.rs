//! The schema's name and its migrations.

use std::sync::Arc;

use mtaio::ConfigError;

use crate::driver::Connection;
use crate::error::PostgresError;

/// The schema version that this release installs, and that its calls require. Any change to the
/// SQL raises it.
///
/// A schema also serves older clients, down to `oldest_client` in `sql/routines/common.sql`.
pub(crate) const VERSION: u32 = 9;

/// The client version that [`Schema::migration_sql`] checks a newer schema for. Migration tools keep
/// checksums of that text, so this can only become [`VERSION`] when that is next raised.
const SCRIPT_CLIENT_VERSION: u32 = 4;

/// The version that last changed `sql/view.sql`. Replacing the view has to wait for its readers.
const VIEW_VERSION: u32 = 4;

/// The current routines, in an order in which they can be created. Each migration replaces all of them.
const ROUTINES: &[&str] = &[
    include_str!("../sql/routines/common.sql"),
    include_str!("../sql/routines/node.sql"),
    include_str!("../sql/routines/lease.sql"),
    include_str!("../sql/routines/cache.sql"),
    include_str!("../sql/routines/jobs/counters.sql"),
    include_str!("../sql/routines/jobs/wakeups.sql"),
    include_str!("../sql/routines/jobs/groups.sql"),
    include_str!("../sql/routines/jobs/transitions.sql"),
    include_str!("../sql/routines/jobs/push.sql"),
    include_str!("../sql/routines/jobs/successors.sql"),
    include_str!("../sql/routines/jobs/inbox.sql"),
    include_str!("../sql/routines/jobs/timers.sql"),
    include_str!("../sql/routines/jobs/take.sql"),
    include_str!("../sql/routines/jobs/outcomes.sql"),
    include_str!("../sql/routines/jobs/control.sql"),
    include_str!("../sql/routines/jobs/read.sql"),
    include_str!("../sql/routines/jobs/shortcuts.sql"),
    include_str!("../sql/routines/jobs/call.sql"),
    include_str!("../sql/routines/jobs/transactions.sql"),
];

/// A change to the tables. A released step never changes, and a version that only fixes routines has none.
struct Step {
    /// The schema version that introduced it.
    version: u32,
    /// Creates new objects, before the routines. It must not block any query.
    create: &'static [&'static str],
    /// Slow changes to tables that only the stores' calls use. It runs before the `alter` of any step, even an earlier one,
    /// so that users' transactions don't wait for it. It is retried with them.
    prepare: &'static str,
    /// Changes existing objects, after the routines. It is retried if a lock isn't available.
    alter: &'static str,
}

const STEPS: &[Step] = &[
    Step {
        version: 1,
        create: &[
            include_str!("../sql/tables/1/node.sql"),
            include_str!("../sql/tables/1/jobs.sql"),
        ],
        prepare: "",
        alter: include_str!("../sql/tables/1/alter.sql"),
    },
    Step {
        version: 2,
        create: &[include_str!("../sql/tables/2/create.sql")],
        prepare: "",
        alter: include_str!("../sql/tables/2/alter.sql"),
    },
    Step {
        version: 3,
        create: &[include_str!("../sql/tables/3/create.sql")],
        prepare: include_str!("../sql/tables/3/prepare.sql"),
        alter: include_str!("../sql/tables/3/alter.sql"),
    },
    Step {
        version: 4,
        create: &[include_str!("../sql/tables/4/create.sql")],
        prepare: include_str!("../sql/tables/4/prepare.sql"),
        alter: include_str!("../sql/tables/4/alter.sql"),
    },
    Step {
        version: 6,
        create: &[include_str!("../sql/tables/6/create.sql")],
        prepare: "",
        alter: "",
    },
    Step {
        version: 9,
        create: &[include_str!("../sql/tables/9/create.sql")],
        prepare: "",
        alter: "",
    },
];

/// Switches to the role that owns the schema.
const BECOME_OWNER: &str = "perform set_config('role', owner, true);";

/// Follows [`BECOME_OWNER`] in a block, and replaces the server's "permission denied to set role".
const EXPLAIN_DENIAL: &str = r#"exception when insufficient_privilege then
      raise 'the schema "{name}" has version %, but this release needs version {latest}: its owner "%" has to migrate it, since the role "%" is not allowed to',
        installed, owner, current_user using errcode = 'insufficient_privilege';"#;

/// The default name, which the SQL files use as well.
const DEFAULT_NAME: &str = "mtaio";

/// The PostgreSQL schema that holds this crate's tables and functions. The default is `mtaio`.
///
/// # Logical replication
///
/// The store works with a publication `for all tables`, which is Debezium's default. Every table
/// has a replica identity, and only migrations run DDL.
///
/// Each job causes about a dozen row changes. If a consumer doesn't need those changes, exclude the
/// schema. In Debezium, set `schema.exclude.list=mtaio`.
///
/// Create a subscriber's schema with `pg_dump --schema-only`. Migrate the subscriber before the
/// publisher, as [`migrate`](Self::migrate) explains.
///
/// - Don't disable the `mtaio` schema's triggers while `REPEATABLE READ` or `SERIALIZABLE`
///   transactions are open. Those transactions can't see that the triggers are disabled, so **the
///   jobs that they push are lost**.
/// - While triggers are disabled, all other pushes are still stored. But jobs with the same key
///   then run in the order in which they were pushed, rather than committed. The same is true with
///   `session_replication_role = replica`.
/// - Don't run the application against a subscriber before the cutover. Even the store's read calls
///   may write.
/// - A subscriber can lag if a queue has thousands of groups, or if one transaction pushes tens of
///   thousands of jobs. The reason is that the subscriber has no index for those rows.
///
/// # Major upgrades
///
/// You can upgrade PostgreSQL with `pg_upgrade`, a dump or logical replication. With a dump or
/// logical replication, stop the application, let the new server catch up, and then start the
/// application on the new server. You don't need to copy the schema's sequences. The first call or
/// push on a new server repairs the schema's counters and transaction ids.
///
/// # Examples
///
/// ```
/// let schema = mtaio_postgres::Schema::new("background")?;
/// assert!(schema.migration_sql().contains(r#"create schema "background""#));
/// # Ok::<(), mtaio::ConfigError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schema {
    name: Arc<str>,
}

impl Default for Schema {
    fn default() -> Self {
        Self { name: DEFAULT_NAME.into() }
    }
}

impl Schema {
    /// Names a schema. Use it for nothing else, since its tables have short, common names.
    ///
    /// # Errors
    ///
    /// Unless the name has 1 to 63 lowercase ASCII letters, digits and underscores, and starts with neither a digit nor
    /// `pg_`.
    pub fn new(name: &str) -> Result<Self, ConfigError> {
        let is_valid = (1..=63).contains(&name.len())
            && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
            && !name.starts_with(|first: char| first.is_ascii_digit())
            && !name.starts_with("pg_");
        if !is_valid {
            let allowed =
                "1 to 63 of `a-z`, `0-9` and `_`, starting with neither a digit nor `pg_`";
            return Err(ConfigError::new("schema", format!("{name:?}"), allowed));
        }
        Ok(Self { name: name.into() })
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Creates the schema or brings it up to date. Several instances may do this concurrently.
    ///
    /// This release installs version 9. On an older schema, all calls fail with
    /// [`PostgresError::NotMigrated`], so **migrate before you deploy**.
    ///
    /// A migration takes effect completely or not at all, and running instances of the previous
    /// release keep working. The role must own the schema, or be allowed to create it. If the schema
    /// is current or newer, any role that may use it gets `Ok`, and nothing changes.
    ///
    /// A migration holds up your transactions only for a moment. If it has to change a table that
    /// they use, it waits 50 ms for a lock, then releases all locks and tries again once the
    /// transactions in its way have ended. If short transactions overlap without a gap, it extends
    /// the wait to their length, up to a second. After 30 s it fails without having changed
    /// anything: wait for long transactions and dumps to end, and run it again.
    ///
    /// If the schema is older than version 3, workers wait while the migration builds indexes.
    ///
    /// With logical replication, **migrate the subscriber before the publisher**. A subscriber
    /// halts on a column or table that it lacks.
    ///
    /// # Errors
    ///
    /// [`PostgresError::Newer`] if the schema no longer serves this release, [`PostgresError::Unavailable`] if other
    /// transactions keep its tables in use for 30 s, or the server's error. If the schema is too old and the role can't switch
    /// to its owner, that is [`PostgresError::Refused`], whose source names both versions and the owner.
    pub async fn migrate(&self, connection: &mut impl Connection) -> Result<(), PostgresError> {
        let reply = connection.query(&self.migrate_statement(), &[]).await;
        reply.map(drop).map_err(|error| PostgresError::new(error, self))
    }

    /// Returns a statement that does what [`migrate`](Self::migrate) does, for your own migration tool or `psql`.
    ///
    /// It applies only what the database lacks, so it can run any number of times. Inside a transaction, commit
    /// immediately afterwards, because pushes may have to wait until then.
    pub fn migration_sql(&self) -> String {
        // Migration tools keep checksums, so this text changes only with the version.
        self.script(SCRIPT_CLIENT_VERSION, BECOME_OWNER)
    }

    /// Like [`migration_sql`](Self::migration_sql), but a role that can't migrate gets a better
    /// error.
    ///
    /// The statement itself has to report the versions: once it has failed, the caller's transaction
    /// accepts no further query.
    pub(crate) fn migrate_statement(&self) -> String {
        self.script(VERSION, &format!("begin {BECOME_OWNER} {EXPLAIN_DENIAL} end;"))
    }

    fn script(&self, client_version: u32, become_owner: &str) -> String {
        let script = include_str!("../sql/migrate.sql")
            .replace("{become_owner}", become_owner)
            .replace("{required}", &client_version.to_string())
            .replace("{view_version}", &VIEW_VERSION.to_string())
            .replace("{latest}", &VERSION.to_string())
            .replace("{additions}", &missing_steps(|step| step.create.join("\n")))
            .replace("{preparations}", &missing_steps(|step| step.prepare.to_owned()))
            .replace("{alterations}", &missing_steps(|step| step.alter.to_owned()))
            .replace("{routines}", &without_comments(&routines()))
            .replace("{view}", include_str!("../sql/view.sql"));
        self.qualify(&script).replace("{name}", &self.name)
    }

    /// Rewrites SQL that says `mtaio.` to use this schema.
    pub(crate) fn qualify(&self, sql: &str) -> String {
        // The quotes allow reserved words, such as `user`.
        sql.replace(&format!("{DEFAULT_NAME}."), &format!("\"{}\".", self.name))
    }
}

/// Returns the current routines, with `sql/routines/sweep.sql` pasted into those that use it.
fn routines() -> String {
    let sweep = |table, key, expiry| {
        let block = include_str!("../sql/routines/sweep.sql");
        block.replace("{table}", table).replace("{key}", key).replace("{expiry}", expiry)
    };

    ROUTINES
        .join("\n")
        .replace("{sweep of cache}", &sweep("cache", "key_hash", "expires_at"))
        .replace("{sweep of lease}", &sweep("lease", "key", "delete_at"))
}

/// Returns the PL/pgSQL that runs one part of each step that the database lacks.
fn missing_steps(part: fn(&Step) -> String) -> String {
    let parts = STEPS.iter().map(|step| (step.version, without_comments(&part(step))));
    let guarded = parts.filter(|(_, sql)| !sql.is_empty()).map(|(version, sql)| {
        format!("if installed < {version} then execute $sql$\n\n{sql}\n$sql$; end if;\n")
    });
    guarded.collect()
}

/// Drops comments and indentation. That keeps the script within the 128 KiB that Linux allows for
/// `psql -c`.
fn without_comments(sql: &str) -> String {
    let code = sql.lines().map(str::trim_start).filter(|line| !line.starts_with("--"));
    code.flat_map(|line| [line.split_once(" -- ").map_or(line, |(code, _)| code.trim_end()), "\n"])
        .collect()
}
