//! The benchmarks that only apply to PostgreSQL.

use std::slice;
use std::time::Instant;

use futures::future::try_join_all;
use sqlx::Connection;

use crate::load::{self, Shape, fill};
use crate::plain_load::payload;
use crate::postgres_server::PostgresServer;
use crate::scale::{SMALL_BACKLOG, compare_backlog, cycles, filled, postgres_rate};
use crate::store::{Kind, Store, queue};
use crate::table::{Row, Target};
use crate::{Options, Outcome};

async fn small_backlog() -> Outcome<Store> {
    filled(Kind::Postgres, SMALL_BACKLOG, Shape::Plain).await
}

/// Adds a backlog under one key to the common benchmark. Pushing both concurrently saves a minute.
pub(crate) async fn backlog(options: &Options) -> Outcome<Vec<Row>> {
    let (kind, size) = (Kind::Postgres, options.large_backlog());
    let (plain, one_key) =
        futures::try_join!(filled(kind, size, Shape::Plain), filled(kind, size, Shape::OneKey))?;
    let mut rows = compare_backlog(options, kind, plain).await?;
    // The key yields one job per call, so the rounds mostly run these later jobs.
    fill(&one_key.queue, SMALL_BACKLOG, Shape::Plain).await?;
    let costs = cycles(options, kind, &[one_key, small_backlog().await?]).await?;
    rows.push(postgres_rate(&format!("one key with {size} waiting"), &costs));
    Ok(rows)
}

/// An open transaction keeps PostgreSQL from removing the rows that have died since it began.
pub(crate) async fn old_transaction(options: &Options) -> Outcome<Vec<Row>> {
    let jobs = options.large_backlog() / 10;
    let stores = [small_backlog().await?, small_backlog().await?];
    let mut open = stores[0].postgres()?.connect().await?;
    let begin = "begin isolation level repeatable read; select txid_current()";
    sqlx::raw_sql(begin).execute(&mut open).await?;
    fill(&stores[0].queue, jobs, Shape::Plain).await?;
    // More workers only shorten the preparation.
    load::run(slice::from_ref(&stores[0].queue), 256, jobs).await?;
    let costs = cycles(options, Kind::Postgres, &stores).await?;
    // This fails if the transaction's connection was lost.
    sqlx::raw_sql("rollback").execute(&mut open).await?;
    Ok(vec![postgres_rate(&format!("{jobs} jobs since a transaction opened"), &costs)])
}

/// Each transaction inserts an order, and either pushes a job or inserts a second row.
pub(crate) async fn push_in(options: &Options) -> Outcome<Vec<Row>> {
    const CONNECTIONS: usize = 16;
    const EACH: usize = 100;
    const TABLES: &str = "
        create table orders (id bigserial primary key, details text not null);
        create table outbox (id bigserial primary key, payload text not null)";
    let server = PostgresServer::start(&[]).await?;
    server.execute(TABLES).await?;
    let store = server.jobs().await?;
    let (queue, payload) = (queue(store.clone())?, payload(0));
    let mut connections = try_join_all((0..CONNECTIONS).map(|_| server.connect())).await?;
    let round = async |side| {
        let began = Instant::now();
        let callers = connections.iter_mut().map(async |connection| {
            for _ in 0..EACH {
                let mut tx = connection.begin().await?;
                let order = sqlx::query("insert into orders (details) values ($1)");
                order.bind(&payload).execute(&mut *tx).await?;
                if side == 0 {
                    store.push_in(&mut *tx, queue.push(&payload)).await?;
                } else {
                    let row = sqlx::query("insert into outbox (payload) values ($1)");
                    row.bind(&payload).execute(&mut *tx).await?;
                }
                tx.commit().await?;
            }
            Outcome::Ok(())
        });
        try_join_all(callers).await?;
        Ok((CONNECTIONS * EACH) as f64 / began.elapsed().as_secs_f64())
    };
    let [pushes, inserts] = options.rounds(round).await?;
    let row = Row::new("transactions per second", pushes).against("a plain insert", inserts);
    Ok(vec![row.target(Target::AtLeast(0.5))])
}
