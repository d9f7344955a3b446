//! A policy for sqlx's errors, with the predicate from the guide's page on retries.

use mtaio::policy::{Policy, PolicySettings, give_up_if};
use mtaio_sim::Sim;

fn is_permanent(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::RowNotFound)
        || error.as_database_error().is_some_and(|it| it.kind() != sqlx::error::ErrorKind::Other)
}

#[test]
fn a_pool_timeout_is_retried_but_a_missing_row_is_not() {
    Sim::run(0, async |rt| {
        let policy = Policy::builder(&rt)
            .settings(&PolicySettings::default(), give_up_if(is_permanent))
            .and_then(|policy| policy.build())
            .expect("valid settings");

        let busy = policy.run(async |_| Err::<(), _>(sqlx::Error::PoolTimedOut)).await;
        assert_eq!(busy.map_err(|error| error.attempts()), Err(3));
        let missing = policy.run(async |_| Err::<(), _>(sqlx::Error::RowNotFound)).await;
        assert_eq!(missing.map_err(|error| error.attempts()), Err(1));
    });
}
