//! The cost of pushing jobs in a transaction on PostgreSQL.

use std::time::Instant;

use futures::future::try_join_all;
use mtaio_bench::plain_load::payload;
use mtaio_bench::postgres_server::PostgresServer;
use sqlx::Connection;

use crate::load::{Shape, fill};
use crate::store::queue;
use crate::table::Row;
use crate::{Options, Outcome};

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
    Ok(vec![row])
}

/// One connection imports a backlog in each of four ways. The measure is the server's CPU time.
pub(crate) async fn bulk(options: &Options) -> Outcome<Vec<Row>> {
    const JOBS: i32 = 10_000;
    const PUSH: &str =
        "select count(mtaio.push('load', to_jsonb($1::text))) from generate_series(1, $2)";
    const INSERT: &str = "insert into outbox (payload) select $1 from generate_series(1, $2)";

    let payload = payload(0);
    let round = async |side| {
        // A new server, so that no side pays for admitting or vacuuming another's jobs.
        let server = PostgresServer::start(&[]).await?;
        server.execute("create table outbox (id bigserial primary key, payload text)").await?;
        let store = server.jobs().await?;
        let queue = queue(store.clone())?;
        fill(&queue, 1, Shape::Plain).await?;
        let mut connection = server.connect().await?;

        // Fewer plain inserts would take only a few ticks of the CPU clock.
        let count = if side == 3 { 20 * JOBS } else { JOBS };

        let began = server.cpu_seconds()?;
        match side {
            0 => {
                let mut tx = connection.begin().await?;
                store.push_all_in(&mut *tx, (0..count).map(|_| queue.push(&payload))).await?;
                tx.commit().await?;
            }
            1 => fill(&queue, count as u64, Shape::Plain).await?,
            _ => {
                let statement = sqlx::query(if side == 2 { PUSH } else { INSERT });
                statement.bind(&payload).bind(count).execute(&mut connection).await?;
            }
        }
        Ok((server.cpu_seconds()? - began) * 1e6 / f64::from(count))
    };

    let [in_transaction, push_all, from_sql, inserts] = options.rounds(round).await?;
    let ways = [("push_all_in", in_transaction), ("mtaio.push", from_sql), ("push_all", push_all)];
    let rows = ways.map(|(name, costs)| {
        Row::new(format!("server CPU µs per job, `{name}`"), costs)
            .against("a plain insert", inserts.clone())
    });
    Ok(rows.into())
}
