//! A lookup that splits its query until the corrupt id, 13, is alone.

use mtaio_tokio::StrictTokio;

use crate::support::sweeps::assert_batches_while_slow;
use crate::support::{Fault, SECOND, Service, finish};

recipe!("examples/recipes/batcher_bad_id.rs", query);

/// Its argument is the number of ids in the query.
const DATABASE: Service = Service("database");

async fn query(ids: &[u32]) -> Result<Vec<(u32, String)>, DbError> {
    DATABASE.call(ids.len() as u64).await.map_err(|_| DbError::Down)?;
    _query(ids).await
}

#[tokio::test(start_paused = true)]
async fn one_bad_id_among_100_fails_alone_and_costs_up_to_14_more_queries() {
    for position in 0..100 {
        let mut ids: Vec<_> = (0..100).collect();
        ids.swap(13, position);
        let before = DATABASE.called().len();

        let mut found = load_users(ids).await.unwrap();
        found.sort_by_key(|(id, _)| *id);
        let expected = |id| if id == 13 { Err(DbError::Corrupt) } else { Ok(format!("user {id}")) };
        assert_eq!(found, Vec::from_iter((0..100).map(|id| (id, expected(id)))));
        assert!(DATABASE.called().len() - before <= 15);
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_ends_the_splitting() {
    DATABASE.inject(Fault::Fail, 2..=3);
    for queries in [2, 3] {
        let error = finish(main()).await.unwrap_err();
        assert!(format!("{error:#}").contains("the database is down"), "{error:#}");
        assert_eq!(DATABASE.called().len(), queries);
    }
    finish(main()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_query_that_hangs_fails_its_batch_but_slow_ones_do_not() {
    DATABASE.start_incident(Fault::Delay(SECOND));
    DATABASE.inject(Fault::Hang, 2..=2);
    assert!(finish(main()).await.is_err());
    finish(main()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn every_other_lookup_is_served_when_queries_slow_down_and_the_bad_id_is_polled() {
    let users = user_loader(&StrictTokio).unwrap();
    let look_up = async |id| match users.call(if id % 1_000 == 0 { 13 } else { id }).await? {
        Some(Err(error)) if id % 1_000 != 0 => anyhow::bail!(error),
        _ => Ok(()),
    };
    assert_batches_while_slow(DATABASE, look_up).await;
}
