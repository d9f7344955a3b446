// Isolates a corrupt row that fails the query for a whole batch. It splits the ids in halves until
// the bad id is alone. Each value is a `Result`, so only the bad id's caller gets the error.
//
// It also needs the `thiserror` crate.

use std::time::Duration;

use mtaio::Runtime;
use mtaio::batch::Batcher;

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
enum DbError {
    #[error("a row is corrupt")]
    Corrupt,
    #[error("the database is down")]
    Down,
}

async fn query(ids: &[u32]) -> Result<Vec<(u32, String)>, DbError> {
    if ids.contains(&13) {
        Err(DbError::Corrupt)
    } else {
        Ok(ids.iter().map(|id| (*id, format!("user {id}"))).collect())
    }
}

async fn load_users(ids: Vec<u32>) -> Result<Vec<(u32, Result<String, DbError>)>, DbError> {
    let mut found = Vec::new();
    let mut queries = vec![ids.as_slice()];
    while let Some(ids) = queries.pop() {
        match query(ids).await {
            Ok(rows) => found.extend(rows.into_iter().map(|(id, name)| (id, Ok(name)))),
            Err(DbError::Corrupt) if ids.len() == 1 => found.push((ids[0], Err(DbError::Corrupt))),
            Err(DbError::Corrupt) => queries.extend(ids.chunks(ids.len().div_ceil(2))),
            Err(outage) => return Err(outage), // Splitting would only multiply the load.
        }
    }
    Ok(found)
}

type Users = Batcher<u32, Option<Result<String, DbError>>, mtaio::Error>;

fn user_loader(rt: &impl Runtime) -> anyhow::Result<Users> {
    let users = Batcher::builder_keyed(rt, load_users).concurrency(10);
    // One bad id among 100 costs up to 14 more queries, and the timeout must allow for all of them.
    Ok(users.timeout(Duration::from_secs(10)).build()?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let users = user_loader(&mtaio_tokio::Tokio::current()?)?;
    let found = tokio::try_join!(users.call(12), users.call(13), users.call(14))?;
    assert_eq!(
        found,
        (Some(Ok("user 12".into())), Some(Err(DbError::Corrupt)), Some(Ok("user 14".into())))
    );
    Ok(())
}
