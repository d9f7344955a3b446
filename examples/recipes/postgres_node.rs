// Keeps idempotency keys and claims in PostgreSQL. It needs `http`, `mtaio-http` and sqlx. Give
// your own queries another pool, since they could keep this one jammed after an outage.

use http::request::Parts;
use mtaio::Runtime;
use mtaio::lease::Once;
use mtaio_http::server::IdempotencyLayer;
use mtaio_postgres::PostgresNode;
use sqlx::postgres::PgPoolOptions;

#[derive(Clone)]
struct User(String); // Your authentication inserts it.

fn user_and_path(request: &Parts) -> Option<String> {
    let User(name) = request.extensions.get()?;
    Some(format!("{name} {}", request.uri.path()))
}

async fn open(rt: &impl Runtime, url: &str) -> anyhow::Result<(IdempotencyLayer, Once)> {
    let pool = PgPoolOptions::new().max_connections(10).connect(url).await?;
    let node = PostgresNode::new(rt, pool);
    node.migrate().await?;

    let reports = Once::builder(&node, "reports").build(rt)?;
    Ok((IdempotencyLayer::new(rt, node, user_and_path), reports))
}
