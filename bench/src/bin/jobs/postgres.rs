//! What pushing a job adds to a transaction on PostgreSQL.

use std::time::Instant;

use futures::future::try_join_all;
use mtaio_bench::plain_load::payload;
use mtaio_bench::postgres_server::PostgresServer;
use sqlx::Connection;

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
