//! This release on a schema that has yet to be migrated.

use std::time::Duration;

use mtaio::cache::CacheNode;
use mtaio::lease::Once;
use mtaio::with_causes;
use mtaio_postgres::{PostgresError, PostgresNode, PushInTx, Schema};

use super::{PATIENCE, Setup, builder, run_all, store};
use crate::server::{Server, deadpool};
use crate::versions::{INSTALLERS, latest_version, version_sql};

const VERSION: &str = "select mtaio.schema_version()";

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn calls_say_migrate_on_each_older_schema_and_work_after_it() -> anyhow::Result<()> {
    let server = Server::start();
    let advice = format!("older than version {}: call `migrate`", latest_version());
    for installer in INSTALLERS.iter().filter(|installer| installer.version < latest_version()) {
        server.sql("drop schema if exists mtaio cascade");
        server.restore(installer.script);
        let setup = Setup::of(&server, Schema::default());
        let queue = setup.queue();
        let node = PostgresNode::builder(deadpool(&server.url(), 1)).timeout(PATIENCE);
        let node = node.build(&setup.rt)?;
        let once = Once::builder(&node, "reports").timeout(PATIENCE).build(&setup.rt)?;

        let mut tx = setup.pool.begin().await?;
        let errors = [
            queue.push(&0).await.err().map(|error| with_causes(&error)),
            queue.push(&0).in_tx(&mut tx).await.err().map(|error| with_causes(&error)),
            queue.counts().await.err().map(|error| with_causes(&error)),
            node.get(b"key").await.err().map(|error| with_causes(&error)),
            node.insert(b"key", b"value", None).await.err().map(|error| with_causes(&error)),
            once.claim("monday").await.err().map(|error| with_causes(&error)),
        ];
        for error in &errors {
            let says_migrate = error.as_ref().is_some_and(|error| error.contains(&advice));
            assert!(says_migrate, "version {}: {errors:#?}", installer.version);
        }
        let aborted = sqlx::query("select 1").execute(&mut *tx).await;
        assert!(aborted.is_err(), "the transaction must not commit without its job");
        tx.rollback().await?;

        setup.store.migrate().await?;
        queue.push(&1).await?;
        let mut tx = setup.pool.begin().await?;
        queue.push(&2).in_tx(&mut tx).await?;
        tx.commit().await?;
        assert_eq!(run_all(&queue).await?, [1, 2]);
        assert_eq!(node.get(b"key").await?, None);
        assert!(once.claim("monday").await?.is_some());
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_role_that_cannot_migrate_gets_ok_only_on_a_current_schema() -> anyhow::Result<()> {
    let setup = Setup::migrated_by(version_sql::<8>);
    let name = setup.schema.name();
    setup.sql(&format!("create role {name} login; grant usage on schema {name} to {name}"));
    setup.sql(&format!("grant execute on all routines in schema {name} to {name}"));
    let pool = deadpool(&setup.server.url_as(name), 2);
    let store = store(&setup.rt, &setup.schema, pool.clone());
    let queue = builder().build(&setup.rt, store.clone())?;

    let result = store.migrate().await;
    let Err(PostgresError::Refused { source, .. }) = result else { panic!("{result:?}") };
    assert!(source.to_string().contains(r#"its owner "postgres" has to migrate it"#), "{source}");
    // A migration tool must not record the script as applied.
    let mut client = pool.get().await?;
    assert!(client.batch_execute(&setup.schema.migration_sql()).await.is_err());
    assert_eq!(setup.sql(VERSION), "8");

    setup.store.migrate().await?;
    store.migrate().await?;
    let mut tx = client.transaction().await?;
    setup.schema.migrate(&mut tx).await?;
    store.push_in(&mut tx, queue.push(&1)).await?;
    tx.commit().await?;
    assert_eq!(run_all(&queue).await?, [1]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn neither_a_reader_of_the_view_nor_an_older_migration_interferes() -> anyhow::Result<()> {
    let setup = Setup::migrated_by(version_sql::<4>);
    let reader = deadpool(&setup.server.url(), 1).get().await?;
    reader.batch_execute(&setup.qualify("begin; select from mtaio.jobs")).await?;

    setup.store.migrate().await?;
    setup.server.sql(&version_sql::<4>(&setup.schema));
    assert_eq!(setup.sql(VERSION), latest_version().to_string());
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn once_migrated_a_push_from_sql_expires_from_when_it_is_due() -> anyhow::Result<()> {
    let setup = Setup::migrated_by(version_sql::<4>);
    setup.store.migrate().await?;
    let queue = setup.build(builder().expire_after(Duration::from_hours(6)));
    setup.sql(
        "select mtaio.push('jobs', to_jsonb(hours), run_at => now() + hours * interval '1 hour')
         from unnest(array[0, 2, 4, 8]) hours;
         select mtaio.push('jobs', '0', run_at => 'infinity');
         create or replace function mtaio.now_micros() returns bigint language sql as
           $$ select (date_part('epoch', clock_timestamp() + '9 hours') * 1e6)::bigint $$",
    );
    assert_eq!(run_all(&queue).await?, [4, 8]);
    let counts = queue.counts().await?;
    assert_eq!((counts.dead, counts.delayed), (2, 1));
    Ok(())
}
