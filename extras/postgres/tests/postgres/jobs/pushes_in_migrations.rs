//! Pushes in a transaction that wait for a migration's lock.

use futures_util::future::try_join3;
use mtaio::RuntimeExt;
use mtaio_postgres::Schema;
use mtaio_postgres::driver::{Connection, DriverError, Param};
use sqlx::{AssertSqlSafe, raw_sql};

use super::{PATIENCE, Setup, ms, run_all};
use crate::versions::{Migration, latest_version, version_sql};

/// Sends calls as a client of version 4, which older schemas accept.
struct AsVersion4<'a, C>(&'a mut C);

impl<C: Connection> Connection for AsVersion4<'_, C> {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        let params = [&[Param::Int(Some(4))], &params[1..]].concat();
        self.0.query(sql, &params).await
    }
}

/// Locks `queue`, waits until both kinds of push are stuck behind it, and commits `statements`.
async fn push_during(installed: Migration, statements: Migration) -> anyhow::Result<()> {
    let setup = Setup::migrated_by(installed);
    let queue = setup.queue();
    setup.sql(
        r#"call mtaio.call(4, '{"op": "counts", "is_write": false, "queue": "jobs", "settings": {}}', null)"#,
    );
    let sql = |statements| raw_sql(AssertSqlSafe(setup.qualify(statements)));
    let mut migration = setup.pool.begin().await?;
    sql("lock table mtaio.queue").execute(&mut *migration).await?;

    let from_sql = async {
        sql("select mtaio.push('jobs', '1')").execute(&setup.pool).await?;
        anyhow::Ok(())
    };
    let in_bulk = async {
        let mut tx = setup.pool.begin().await?;
        let pushes = [queue.push(&2), queue.push(&3)];
        setup.store.push_all_in(&mut AsVersion4(&mut tx), pushes).await?;
        anyhow::Ok(tx.commit().await?)
    };
    let migrate = async {
        let waiting = "select count(*) from pg_locks where relation = 'mtaio.queue'::regclass and not granted";
        while setup.sql(waiting) != "2" {
            setup.rt.sleep(ms(10)).await;
        }
        raw_sql(AssertSqlSafe(statements(&setup.schema))).execute(&mut *migration).await?;
        anyhow::Ok(migration.commit().await?)
    };
    mtaio::time::timeout(&setup.rt, PATIENCE, try_join3(from_sql, in_bulk, migrate)).await??;

    assert_eq!(setup.sql("select mtaio.schema_version()"), latest_version().to_string());
    let mut ran = run_all(&queue).await?;
    ran.sort_unstable();
    assert_eq!(ran, [1, 2, 3]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn pushes_that_began_on_version_7_finish_on_the_new_routines() -> anyhow::Result<()> {
    push_during(version_sql::<7>, Schema::migration_sql).await
}

/// In the other order, a push and a migration could deadlock.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_push_locks_the_queues_before_their_states() -> anyhow::Result<()> {
    let lock_states = |schema: &Schema| format!("lock table {}.queue_state nowait", schema.name());
    push_during(Schema::migration_sql, lock_states).await
}
