//! An axum handler tells apart the timeouts and rejections of all mtaio crates, behind a cache.

use std::future::pending;
use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::routing::get;
use futures_util::future::join_all;
use http::{StatusCode, Version};
use mtaio::cache::{CacheNode, NodeError};
use mtaio::error::{FlattenErr, find_cause, is_rejected, is_timed_out};
use mtaio::{GiveUp, TtlCache};
use mtaio_http::ClientLayer;
use mtaio_hyper::{Client, Server};
use mtaio_jobs::JobQueue;
use mtaio_jobs::store::{JobStore, MemoryStore};
use mtaio_postgres::driver::{Connection, DriverError, Param, Pool};
use mtaio_postgres::{PostgresJobs, PostgresNode};
use mtaio_redis::RedisNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::net::Host;

use crate::common::*;

#[derive(Debug, thiserror::Error)]
#[error("no such item")]
struct NotFound;

fn status(error: &eyre::Report) -> StatusCode {
    match find_cause(error.as_ref()) {
        Some(NotFound) => StatusCode::NOT_FOUND,
        _ if is_timed_out(error.as_ref()) => StatusCode::GATEWAY_TIMEOUT,
        _ if is_rejected(error.as_ref()) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// A database that fails every statement with this SQLSTATE code, or never replies.
#[derive(Clone, Copy)]
struct Database(Option<&'static str>);

impl Pool for Database {
    type Connection = Self;

    async fn acquire(&self) -> Result<Self, DriverError> {
        Ok(*self)
    }

    fn discard(_: Self) {}

    fn max_size(&self) -> usize {
        1
    }
}

impl Connection for Database {
    async fn query(&mut self, _: &str, _: &[Param<'_>]) -> Result<Option<Vec<u8>>, DriverError> {
        let Some(code) = self.0 else { return pending().await };
        Err(DriverError::server(code, "it failed"))
    }
}

/// Pushes jobs that share a call, so that most of them get a copy of its error.
async fn push_together(rt: &Host, store: impl JobStore) -> eyre::Result<()> {
    let queue = &JobQueue::<u8>::builder("mails").build(rt, store)?;
    let push = |job| async move { eyre::Report::new(queue.push(&job).await.unwrap_err()) };
    let mut errors = join_all([1, 2, 3].map(push)).await;

    assert!(errors.iter().all(|error| status(error) == status(&errors[0])), "{errors:?}");
    Err(errors.remove(0))
}

async fn call(rt: &Host, case: &str) -> eyre::Result<()> {
    let to = |host| request(Version::HTTP_11, &format!("http://{host}/"));
    let client = ClientLayer::new(rt)?.wrap(Client::new(rt));
    let redis = |url: &str| {
        eyre::Ok(RedisNode::builder(url.parse()?).connect_timeout(millis(100)).connect(rt)?)
    };
    let postgres = |code| push_together(rt, PostgresJobs::new(rt, Database(code)));

    match case {
        "http-slow" => drop(client.send(to("slow")).await?),
        "http-silent" => drop(Client::new(rt).send(to("silent")).await?),
        "http-down" => drop(client.send(to("down")).await?),
        "http-breaker" => {
            for _ in 0..30 {
                client.send(to("down")).await.unwrap_err();
            }
            client.send(to("down")).await?;
        }
        "redis-silent" => redis("redis://silent")?.ping().await?,
        "redis-down" => redis("redis://down")?.ping().await?,
        "redis-jobs" => push_together(rt, RedisJobs::new(&redis("redis://silent")?)).await?,
        "node-full" => return Err(NodeError::full("OOM").into()),
        "postgres-silent" => postgres(None).await?,
        "postgres-statement" => postgres(Some("57014")).await?,
        "postgres-connections" => postgres(Some("53300")).await?,
        "postgres-password" => postgres(Some("28P01")).await?,
        "postgres-node" => PostgresNode::new(rt, Database(None)).ping().await?,
        "jobs-full" => {
            let queue =
                JobQueue::<u8>::builder("mails").max_jobs(1).build(rt, MemoryStore::new())?;
            queue.push(&1).await?;
            queue.push(&2).await?;
        }
        _ => return Err(GiveUp::new(NotFound).into()),
    }
    Ok(())
}

#[test]
fn each_failure_gets_its_status() {
    simulate(1, async |net| {
        let [shop, browser, _down, _silent] =
            ["shop", "browser", "down", "silent"].map(|name| net.host(name));
        net.set_link("shop", "silent", LINK.hanging_connects(1.0));
        let hang = Router::new().route("/", get(pending::<()>));
        let _slow = Running::simulated(&net, "slow", Server::builder(), hang);

        let cache = Arc::new(TtlCache::<String, ()>::new(&shop, 10)?);
        let handler = async move |Path(case): Path<String>| {
            let loaded = cache.get_or_load(&case, || call(&shop, &case)).await.flatten_err();
            loaded.map_err(|error| status(&eyre::Report::new(error).wrap_err("no price")))
        };
        let router = Router::new().route("/{case}", get(handler));
        let _shop = Running::simulated(&net, "shop", Server::builder(), router);

        for (case, expected) in [
            ("missing", 404),
            ("http-slow", 504),
            ("http-silent", 504),
            ("http-down", 500),
            ("http-breaker", 503),
            ("redis-silent", 504),
            ("redis-down", 500),
            ("redis-jobs", 504),
            ("node-full", 503),
            ("postgres-silent", 504),
            ("postgres-statement", 504),
            ("postgres-connections", 503),
            ("postgres-password", 500),
            ("postgres-node", 504),
            ("jobs-full", 503),
        ] {
            let request = request(Version::HTTP_11, &format!("http://shop/{case}"));
            assert_eq!(Client::new(&browser).send(request).await?.status(), expected, "{case}");
        }
        Ok(())
    });
}
