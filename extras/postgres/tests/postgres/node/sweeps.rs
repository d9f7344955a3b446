//! The sweeps that delete expired entries and leases, and the hints at which they start.

use anyhow::{Context, Result};
use futures_util::future::join;
use mtaio::lease::Lease;
use mtaio_postgres::Schema;
use tokio_postgres::error::SqlState;

use super::{Driver, HOUR, PATIENCE, Setup};
use crate::server::{Server, deadpool};
use crate::versions::version_sql;

/// The number of a call that sweeps from the hint.
const REGULAR_SWEEP: u32 = 17;

/// Inserts an entry and a lease that expired at this time.
fn expired_rows(at: &str) -> String {
    format!(
        "insert into mtaio.cache values ('old', '', '', {at});
         insert into mtaio.lease values ('old', 1, '', 1, 1, '{{}}', {at});"
    )
}

/// Makes a cache write and a lease call with this number.
fn calls(number: u32) -> String {
    format!(
        "call mtaio.cache_write(4, 0, 1, 0, {number}, 'remove', 'key', null, null, null);
         call mtaio.lease_hold(4, 0, {number}, 'withdraw', 'key', 'me', 0, 0, 0, 0);"
    )
}

const ROWS: &str = "select (select count(*) from mtaio.cache), (select count(*) from mtaio.lease)";

impl Setup<'_> {
    /// Makes the calls with this number, and returns how many entries and leases are left.
    fn sweep(&self, number: u32) -> String {
        let schema = format!("{}.", self.schema.name());
        self.server.restore(&calls(number).replace("mtaio.", &schema));
        self.sql(ROWS)
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_behind_the_hint_stays_only_until_a_sweep_starts_over() {
    let setup = Setup::new(Driver::SqlxOnSmol, Server::shared());
    setup.sweep(1);
    for full_sweep in [1, 65_537] {
        setup.sql(&expired_rows("1"));
        assert_eq!(setup.sweep(REGULAR_SWEEP), "1|1");
        assert_eq!(setup.sweep(full_sweep), "0|0");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_commits_just_behind_the_hint_is_deleted() {
    let setup = Setup::new(Driver::SqlxOnSmol, Server::shared());
    setup.sweep(1);
    setup.sql(&expired_rows("(select last_value - 1e6 from mtaio.cache_swept)"));
    setup.sql("select setval('mtaio.lease_swept', last_value) from mtaio.cache_swept");
    assert_eq!(setup.sweep(REGULAR_SWEEP), "0|0");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_are_deleted_after_the_clock_went_back() {
    let setup = Setup::new(Driver::SqlxOnSmol, Server::shared());
    setup.sql(&expired_rows("1"));
    setup.sql(
        "select setval(hint, mtaio.now_micros() + 3600000000)
         from unnest(array['mtaio.cache_swept', 'mtaio.lease_swept']::regclass[]) hint",
    );
    assert_eq!(setup.sweep(REGULAR_SWEEP), "0|0");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_role_with_only_the_grants_of_version_8_still_deletes_rows() {
    let server = Server::start();
    server.sql("alter default privileges revoke execute on routines from public");
    server.sql(&version_sql::<8>(&Schema::default()));
    server.sql(
        "create role app; grant usage on schema mtaio to app;
         grant all on all tables in schema mtaio to app;
         grant execute on all routines in schema mtaio to app",
    );
    server.sql(&Schema::default().migration_sql());

    // The owner sets the hints, which the role can't read.
    server.restore(&calls(1));
    server.sql(&expired_rows("1"));
    server.restore(&format!("set role app; {}", calls(REGULAR_SWEEP)));
    assert_eq!(server.sql(ROWS), "0|0");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_lease_is_stored_although_a_sweep_deletes_its_row_during_the_call() -> Result<()> {
    let setup = Setup::new(Driver::DeadpoolOnTokio, Server::shared());
    let lease = Lease::builder(&setup.instance(), "leader").ttl(HOUR).timeout(PATIENCE);
    let lease = lease.build(&setup.rt)?;
    lease.acquire().await?.release().await;

    let name = setup.schema.name();
    let sweeper = deadpool(&setup.server.url(), 1).get().await?;
    sweeper.batch_execute(&format!("begin; delete from {name}.lease")).await?;
    let commit = async {
        let waiting = format!(
            "select count(*) from pg_stat_activity
             where wait_event = 'transactionid' and query like '%{name}%lease_hold%'"
        );
        setup.until("the call waits for the row", async || setup.server.sql(&waiting) == "1").await;
        sweeper.batch_execute("commit").await
    };
    let (held, committed) = join(lease.try_acquire(), commit).await;
    committed?;

    let held = held?.context("the lease should be free")?;
    assert_eq!(setup.sql("select fence from mtaio.lease"), held.fence().to_string());
    Ok(())
}

/// Only a sweep makes such a call write.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_read_only_server_rejects_a_lease_call_that_changes_nothing() -> Result<()> {
    let setup = Setup::new(Driver::DeadpoolOnTokio, Server::shared());
    let client = deadpool(&setup.server.url(), 1).get().await?;
    client.batch_execute("set default_transaction_read_only = on").await?;

    let name = setup.schema.name();
    let call = format!("call {name}.lease_hold(4, 0, 2, 'withdraw', 'key', 'me', 0, 0, 0, 0)");
    let error = client.batch_execute(&call).await.expect_err("the call should be rejected");
    assert_eq!(error.code(), Some(&SqlState::READ_ONLY_SQL_TRANSACTION));
    Ok(())
}

/// Each change to that indexed column reads every version of the row that an old snapshot keeps.
#[test]
#[ignore = "needs PostgreSQL"]
fn quick_turns_of_a_lease_keep_its_time_of_deletion() {
    let setup = Setup::new(Driver::SqlxOnSmol, Server::shared());
    let name = setup.schema.name();
    let day = 86_400_000_000_u64;
    let hold = |action: &str, ttl: u64| {
        let arguments = format!("4, 0, 2, '{action}', 'key', 'me', 0, {ttl}, 0, {day}");
        setup.server.restore(&format!("call {name}.lease_hold({arguments})"));
        let is_kept = format!("select delete_at >= ends_at + {day} from mtaio.lease");
        assert_eq!(setup.sql(&is_kept), "t", "the row should be kept for its retention");
        setup.sql("select delete_at from mtaio.lease")
    };

    let first = hold("acquire", 50_000_000);
    assert_eq!(hold("withdraw", 0), first);
    assert_eq!(hold("acquire", 1_000_000), first);
    assert_ne!(hold("acquire", day), first);
}
