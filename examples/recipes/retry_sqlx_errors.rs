// A policy for sqlx's queries on PostgreSQL. It needs `mtaio-postgres` with its `sqlx-0_9` feature.
//
// `is_permanent` accepts a violated constraint, a bad query, and a row that can't be decoded.
// Otherwise, one such query could open the breaker for all other queries. Other databases have
// other codes, so they need your own function. On any database, an error whose `kind()` isn't
// `Other` is a violated constraint.

use mtaio::Runtime;
use mtaio::policy::{Policy, give_up_if};
use mtaio_postgres::is_permanent;

fn database_policy(rt: &impl Runtime) -> Policy<sqlx::Error> {
    Policy::standard(rt, give_up_if(is_permanent))
}
