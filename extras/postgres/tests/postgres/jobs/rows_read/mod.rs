//! The rows that each routine reads while an old snapshot, such as a backup's, keeps deleted rows in the indexes.
//!
//! `.ci/run postgres-more` runs this on the newest PostgreSQL too, whose planner differs.

use super::Setup;

/// How many more rows an operation may read from one table or index. The history has 100 or more of each kind.
const TOLERANCE: u32 = 40;

/// These have no stored lower bound to start from. The guide lists them under "Backups and long transactions".
const UNBOUNDED: &str = "list (waiting|dead|a group)|busiest_groups|blocked_groups";

/// The calls of `recipes.sql` that read more and more rows. The guide lists these too.
const SLOWED_RECIPES: [&str; 4] =
    ["one entry: insert and get", "one id: push", "quiet: push", "retention: list dead"];

/// Each changes the statistics. The planner treats a table that was emptied unlike one that never had rows.
const STATISTICS: [(&str, &str); 4] = [
    ("new", ""),
    ("emptied", "call mtaio.test_analyze(true);"),
    ("full", "call mtaio.test_fill(100); call mtaio.test_analyze(false);"),
    ("full, then emptied", "call mtaio.test_analyze(true);"),
];

/// Routines that read a table, but were never called. PostgreSQL doesn't count those in the SQL language, which it inlines.
const UNCALLED: &str = r#"
    select string_agg(proname, ', ') from pg_proc
    where pronamespace = (select relnamespace from pg_class where oid = 'mtaio.job'::regclass)
      and prolang = (select oid from pg_language where lanname = 'plpgsql')
      and prosrc ~ '(from|join|update) "\w+"\.(job|queue|cache|lease)'
      and pg_stat_get_xact_function_calls(oid) is null"#;

impl Setup<'_> {
    /// Runs statements that commit, in a new session.
    fn script(&self, statements: &str) {
        self.server.restore(&self.qualify(statements));
    }

    /// Keeps every row that is deleted until the result is dropped.
    async fn old_snapshot(&self) -> anyhow::Result<sqlx::PgTransaction<'static>> {
        let mut old = self.pool.begin_with("begin isolation level repeatable read").await?;
        sqlx::query("select pg_current_xact_id()::text").execute(&mut *old).await?;
        Ok(old)
    }
}

/// Returns the operations that read more rows after a history than before it, one per line.
async fn slowed_operations() -> anyhow::Result<String> {
    let setup = Setup::new();
    setup.script(include_str!("install.sql"));
    setup.script("call mtaio.test_analyze(false)");
    let _old = setup.old_snapshot().await?;

    setup.script(&format!(
        "set track_functions = pl;
         do $do$ declare uncalled text; begin
           call mtaio.test_round(3);
           uncalled := ({UNCALLED});
           assert uncalled is null, 'install.sql should call ' || uncalled;
         end $do$;
         call mtaio.test_measure();
         create table mtaio.test_baseline as table mtaio.test_reads;"
    ));
    // The last round cleans up after the large ones.
    setup.script("call mtaio.test_round(50); call mtaio.test_round(50); call mtaio.test_round(3)");

    let mut slowed = String::new();
    for (tables, analyze) in STATISTICS {
        setup.script(&format!("{analyze} call mtaio.test_measure()"));
        slowed += &setup.sql(&format!(
            "select format('%s reads %s rows of %s instead of %s, with statistics of {tables} tables',
               operation, later.rows, relation, earlier.rows)
             from mtaio.test_reads later join mtaio.test_baseline earlier using (operation, relation)
             where later.rows > earlier.rows + {TOLERANCE} and operation !~ ': ({UNBOUNDED})$'"
        ));
        slowed += "\n";
    }
    Ok(slowed.trim().to_owned())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn no_call_rereads_earlier_work_whatever_the_statistics() -> anyhow::Result<()> {
    let slowed = slowed_operations().await?;
    assert!(slowed.is_empty(), "{slowed}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_an_aged_store_only_the_documented_recipes_slow_down() -> anyhow::Result<()> {
    let setup = Setup::new();
    setup.script(include_str!("install.sql"));
    setup.script(include_str!("recipes.sql"));
    setup.script("call mtaio.test_analyze(false); call mtaio.test_steps(48)");

    // The first steps fill the short ranges of deleted rows that every call reads.
    let _old = setup.old_snapshot().await?;
    setup.script(
        "call mtaio.test_steps(48);
         call mtaio.test_measure_steps();
         create table mtaio.test_baseline as table mtaio.test_reads;
         call mtaio.test_steps(64);
         call mtaio.test_measure_steps();",
    );

    let slowed = setup.sql(&format!(
        "select distinct operation collate \"C\"
         from mtaio.test_reads later join mtaio.test_baseline earlier using (operation, relation)
         where later.rows > earlier.rows + {TOLERANCE} order by 1"
    ));
    assert_eq!(Vec::from_iter(slowed.lines()), SLOWED_RECIPES);
    Ok(())
}
