//! Schema names and migrations.

use std::assert_matches;
use std::cell::Cell;
use std::time::Duration;

use futures_util::future::{join, try_join, try_join_all};
use mtaio::RuntimeExt;
use mtaio::lease::Once;
use mtaio_jobs::JobQueue;
use mtaio_postgres::{PostgresError, PostgresJobs, PostgresNode, Schema};
use mtaio_tokio::Tokio;

use crate::server::{Server, deadpool, sqlx_pool, unique_schema};
use crate::versions::{INSTALLERS, later_release, latest_version, version_sql};

/// A timeout that even an overloaded machine does not reach.
const PATIENCE: Duration = Duration::from_mins(2);

/// Starts a server with a schema of version 1 and some jobs.
fn version_1() -> Server {
    let server = Server::start();
    server.restore(include_str!("../data/schema_1.sql"));
    server
}

async fn until(server: &Server, condition: &str) -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let wait = async {
        while server.sql(&format!("select {condition}")) != "t" {
            rt.sleep(Duration::from_millis(10)).await;
        }
    };
    Ok(mtaio::time::timeout(&rt, PATIENCE, wait).await?)
}

#[test]
fn a_schema_name_is_a_plain_identifier() {
    for name in ["mtaio", "_jobs_2", "user", &"a".repeat(63)] {
        assert_eq!(Schema::new(name).unwrap().name(), name);
    }
    for name in ["", "Jobs", "2jobs", "pg_jobs", "a.b", "a\"b", "a'b", "a$b", "ä", &"a".repeat(64)]
    {
        let expected = format!(
            "invalid `schema`: {name:?}, expected 1 to 63 of `a-z`, `0-9` and `_`, starting with neither a digit nor `pg_`"
        );
        assert_eq!(Schema::new(name).unwrap_err().to_string(), expected);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn instances_migrate_concurrently_at_every_isolation_level() -> anyhow::Result<()> {
    let server = Server::shared();
    let pool = deadpool(&server.url(), 4);
    for level in ["read committed", "repeatable read", "serializable"] {
        let schema = unique_schema();
        let mut clients = try_join_all((0..4).map(|_| pool.get())).await?;
        for client in &clients {
            client.batch_execute(&format!("set default_transaction_isolation = '{level}'")).await?;
        }
        try_join_all(clients.iter_mut().map(|client| schema.migrate(client))).await?;
        let installed = server.sql(&format!("select {}.schema_version()", schema.name()));
        assert_eq!(installed, latest_version().to_string());
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_script_runs_in_psql_and_a_schema_that_no_longer_serves_us_is_rejected()
-> anyhow::Result<()> {
    let server = Server::shared();
    let schema = Schema::new("user")?;
    server.sql(&schema.migration_sql());
    let mut connection = sqlx_pool(&server.url(), 1).acquire().await?;
    schema.migrate(&mut connection).await?;

    let latest = latest_version();
    let next = latest + 1;
    server.sql(&later_release(&schema, next, next));
    let error =
        schema.migrate(&mut connection).await.expect_err("a newer schema should be rejected");
    assert_matches!(error, PostgresError::Newer { found, supported, .. } if (found, supported) == (next, latest));
    assert_eq!(
        error.to_string(),
        format!("the PostgreSQL schema has version {next}, expected {latest}: use a newer release")
    );
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_later_release_replaces_the_routines_and_we_keep_working() -> anyhow::Result<()> {
    let (rt, server, schema) = (Tokio::current()?, Server::shared(), unique_schema());
    let pool = deadpool(&server.url(), 2);
    let store = PostgresJobs::builder(pool.clone()).schema(schema.clone()).timeout(PATIENCE);
    let store = store.build(&rt)?;
    store.migrate().await?;
    let mut client = pool.get().await?;
    let later = later_release(&schema, latest_version() + 1, latest_version());
    let later = later.replace("'the queue is full:", "'fixed:");
    // An open transaction that has pushed doesn't hold up a change to the routines.
    let queue = JobQueue::<u32>::builder("jobs").max_jobs(3).build(&rt, store.clone())?;
    let mut tx = client.transaction().await?;
    store.push_in(&mut tx, queue.push(&1)).await?;
    server.sql(&later);
    store.push_in(&mut tx, queue.push(&2)).await?;
    tx.commit().await?;

    store.migrate().await?;
    queue.push(&3).await?;
    assert_eq!(queue.counts().await?.waiting, 3);
    let name = schema.name();
    let error = client.batch_execute(&format!("select {name}.push('jobs', '4')")).await;
    assert!(format!("{error:?}").contains("fixed: 3 jobs"), "{error:?}");

    let node = PostgresNode::builder(pool).schema(schema).timeout(PATIENCE).build(&rt)?;
    let once = Once::builder(&node, "reports").timeout(PATIENCE).build(&rt)?;
    assert!(once.claim("a").await?.is_some());
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_migrated_schema_equals_a_new_one_and_keeps_its_owner() -> anyhow::Result<()> {
    let (rt, server) = (Tokio::current()?, Server::start());
    server.sql("create role app login; grant create on database postgres to app");
    let dump = include_str!("../data/schema_1.sql");
    server.restore(&format!("set role app;\n{dump}"));
    let store = PostgresJobs::builder(deadpool(&server.url_as("app"), 1)).timeout(PATIENCE);
    let queue = JobQueue::<u32>::builder("jobs").build(&rt, store.build(&rt)?)?;
    let error = queue.counts().await.expect_err("an old schema should be rejected").to_string();
    assert!(error.contains("call `migrate`"), "{error}");

    // A superuser's migration tool runs it, and gets its settings back.
    let script = Schema::default().migration_sql();
    let settings = "select current_user, current_setting('lock_timeout')";
    assert_eq!(server.sql(&format!("{script}{settings}")), "postgres|0");
    queue.push(&1).await?;

    server.sql("drop sequence mtaio.queue_gauge_1");
    let definitions = || {
        let dump = server.dump(&["--schema-only"]);
        // The lines with a backslash have a random key.
        Vec::from_iter(dump.lines().filter(|line| !line.starts_with('\\')).map(str::to_owned))
    };
    let migrated = definitions();
    server.sql(&format!("drop schema mtaio cascade; set role app;\n{script}"));
    assert_eq!(migrated, definitions());

    let versions = 4..latest_version();
    for installer in INSTALLERS.iter().filter(|installer| versions.contains(&installer.version)) {
        let older = installer.script;
        server.restore(&format!("drop schema mtaio cascade; set role app;\n{older}{script}"));
        assert_eq!(migrated, definitions());
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_role_that_cannot_migrate_learns_both_versions_and_the_owner() -> anyhow::Result<()> {
    let (rt, server) = (Tokio::current()?, Server::start());
    server.sql("create role app login; create role admin; create role deploy login in role admin");
    server.sql("grant create on database postgres to admin");
    server.restore(&format!("set role admin;\n{}", include_str!("../data/schema_1.sql")));
    server.sql("grant usage on schema mtaio to app");
    server.sql("grant execute on all routines in schema mtaio to app");
    let pool = deadpool(&server.url_as("app"), 2);
    let store = PostgresJobs::builder(pool.clone()).timeout(PATIENCE).build(&rt)?;
    let node = PostgresNode::builder(pool.clone()).timeout(PATIENCE).build(&rt)?;

    let mut client = pool.get().await?;
    let mut tx = client.transaction().await?;
    let in_transaction = Schema::default().migrate(&mut tx).await;
    tx.rollback().await?;
    for result in [in_transaction, store.migrate().await, node.migrate().await] {
        let Err(PostgresError::Refused { source, .. }) = result else { panic!("{result:?}") };
        assert_eq!(
            source.to_string(),
            format!(
                r#"the schema "mtaio" has version 1, but this release needs version {}: its owner "admin" has to migrate it, since the role "app" is not allowed to (SQLSTATE 42501)"#,
                latest_version()
            )
        );
    }
    assert_eq!(server.sql("select mtaio.schema_version()"), "1");

    // A member of the owner migrates in the owner's name, and gets its role back.
    let mut deploy = deadpool(&server.url_as("deploy"), 1).get().await?;
    let mut tx = deploy.transaction().await?;
    Schema::default().migrate(&mut tx).await?;
    assert_eq!(tx.query_one("select current_user::text", &[]).await?.get::<_, &str>(0), "deploy");
    tx.commit().await?;
    let owners =
        "select distinct proowner::regrole from pg_proc where pronamespace = 'mtaio'::regnamespace";
    assert_eq!(server.sql(owners), "admin");

    store.migrate().await?;
    JobQueue::<u32>::builder("jobs").build(&rt, store)?.push(&1).await?;
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn calls_of_version_1_that_wait_for_the_migration_go_on_after_it() -> anyhow::Result<()> {
    let server = version_1();
    let pool = deadpool(&server.url(), 3);
    let (mut migrator, worker, user) = (pool.get().await?, pool.get().await?, pool.get().await?);
    // The call mustn't give up on an overloaded machine.
    server.sql("alter function mtaio._run_call set lock_timeout = 0");
    let call = r#"call mtaio.call(1, '{"op": "counts", "is_write": false, "queue": "jobs", "settings": {}}', null)"#;
    let push = |id| {
        format!(
            "begin isolation level repeatable read; select mtaio.push('jobs', '1', id => '{id}'); commit"
        )
    };
    // Both sessions have compiled the old routines.
    worker.batch_execute(call).await?;
    user.batch_execute(&push("before")).await?;

    let mut tx = migrator.transaction().await?;
    Schema::default().migrate(&mut tx).await?;
    let commit = async {
        until(&server, "count(*) = 2 from pg_locks where not granted").await?;
        anyhow::Ok(tx.commit().await?)
    };
    let during = push("during");
    let old = join(worker.batch_execute(call), user.batch_execute(&during));
    let ((called, pushed), committed) = join(old, commit).await;
    committed?;
    called?;
    pushed?;

    user.batch_execute(&push("after")).await?;
    worker.batch_execute(call).await?;
    let admitted = "select count(*) from mtaio.job where id in ('before', 'during', 'after')";
    assert_eq!(server.sql(admitted), "3");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_migration_lets_others_pass_while_it_waits_for_a_long_transaction() -> anyhow::Result<()>
{
    let server = version_1();
    let pool = deadpool(&server.url(), 3);
    let (mut migrator, long, other) = (pool.get().await?, pool.get().await?, pool.get().await?);
    long.batch_execute("begin; select mtaio.push('jobs', '1', id => 'long')").await?;

    let pass = async {
        until(&server, "count(*) = 1 from pg_stat_activity where wait_event = 'PgSleep'").await?;
        for _ in 0..20 {
            other
                .batch_execute("select pg_sleep(0.02), mtaio.push('jobs', '2', key => 'other')")
                .await?;
        }
        assert_eq!(server.sql("select mtaio.schema_version()"), "1");
        anyhow::Ok(long.batch_execute("commit").await?)
    };
    let schema = Schema::default();
    let (migrated, passed) = join(schema.migrate(&mut migrator), pass).await;
    passed?;
    migrated?;
    assert_eq!(
        server.sql("select count(*) from mtaio.jobs where id = 'long' or key = 'other'"),
        "21"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_migration_that_never_gets_its_locks_fails_and_changes_nothing() -> anyhow::Result<()> {
    let server = version_1();
    let pool = deadpool(&server.url(), 2);
    let (migrator, long) = (pool.get().await?, pool.get().await?);
    long.batch_execute("begin; select mtaio.push('jobs', '1')").await?;
    let impatient = Schema::default().migration_sql().replace("+ '30s'", "+ '300ms'");
    let error = migrator.batch_execute(&impatient).await.expect_err("should time out");
    assert_eq!(
        error.as_db_error().map(|error| error.message()),
        Some(
            r#"can't migrate the schema "mtaio": other transactions have kept its tables in use for 30 s"#
        )
    );
    assert_eq!(server.sql("select mtaio.schema_version()"), "1");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_migration_gets_through_transactions_that_always_overlap() -> anyhow::Result<()> {
    let server = version_1();
    let pool = deadpool(&server.url(), 5);
    let is_migrated = Cell::new(false);
    let user = async |number: u32| {
        let client = pool.get().await?;
        let sleep = 0.15 + f64::from(number) * 0.04;
        let push = format!("select mtaio.push('jobs', '1'), pg_sleep({sleep})");
        while !is_migrated.get() {
            client.batch_execute(&push).await?;
        }
        anyhow::Ok(())
    };
    let migrate = async {
        until(&server, "count(*) = 4 from pg_stat_activity where wait_event = 'PgSleep'").await?;
        let migrated = Schema::default().migrate(&mut pool.get().await?).await;
        is_migrated.set(true);
        anyhow::Ok(migrated?)
    };
    try_join(try_join_all((0..4).map(user)), migrate).await?;
    Ok(())
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_role_that_could_dump_version_5_can_dump_the_migrated_schema() {
    let (server, schema) = (Server::shared(), unique_schema());
    let name = schema.name();
    server.sql(&version_sql::<5>(&schema));
    server.sql(&format!(
        r#"create role "Backup {name}"; grant usage on schema {name} to "Backup {name}";
           grant select on all tables in schema {name} to "Backup {name}";
           grant select on all sequences in schema {name} to "Backup {name}""#
    ));

    server.sql(&schema.migration_sql());
    let dump = server.dump(&["--data-only", "--schema", name, "--role", &format!("Backup {name}")]);
    for sequence in ["job_silent_commits", "cache_swept", "lease_swept"] {
        assert!(dump.contains(sequence), "the dump should have {sequence}");
    }
}

/// `pg_restore --clean` drops only what its dump contains.
#[test]
#[ignore = "needs PostgreSQL"]
fn version_8_can_be_migrated_again_after_it_was_restored_over_version_9() {
    let (server, schema) = (Server::shared(), unique_schema());
    let name = schema.name();
    server.sql(&version_sql::<8>(&schema));
    server.sql(&format!("create sequence {name}.cache_swept; create sequence {name}.lease_swept"));

    server.sql(&schema.migration_sql());
    assert_eq!(
        server.sql(&format!("select {name}.schema_version()")),
        latest_version().to_string()
    );
}
