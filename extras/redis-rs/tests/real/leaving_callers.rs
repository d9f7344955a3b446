//! A node reconnects although connecting takes longer than its callers wait. If it can't, its calls
//! say why.

use std::error::Error;
use std::future::{pending, ready};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio::cache::{CacheNode, NodeError};
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_redis_rs::RedisRsNode;
use mtaio_test::callers::{Callers, Dependency, Visits};
use mtaio_test::{in_virtual_time, ms};
use redis::aio::ConnectionLike;
use redis::{Cmd, ErrorKind, Pipeline, RedisError, RedisFuture, Value};

const CALLERS: Callers = Callers { every: ms(1_000), leave_after: ms(1_000), during: ms(30_000) };

#[derive(Clone)]
enum Connection {
    ToEmptyServer,
    Silent,
    Broken,
}

impl ConnectionLike for Connection {
    fn req_packed_command<'a>(&'a mut self, _: &'a Cmd) -> RedisFuture<'a, Value> {
        match self {
            Self::ToEmptyServer => Box::pin(ready(Ok(Value::Nil))),
            Self::Silent => Box::pin(pending()),
            Self::Broken => Box::pin(ready(Err(io::Error::from(io::ErrorKind::BrokenPipe).into()))),
        }
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        _: &'a Pipeline,
        _: usize,
        _: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        unreachable!("`get` sends no pipeline")
    }

    fn get_db(&self) -> i64 {
        0
    }
}

/// Calls a node whose first connection is dead. Each connect makes a call to `delay`.
async fn visit(rt: &impl Runtime, delay: &Dependency, timeout: Duration) -> Visits {
    let delay = delay.clone();
    let connect = async move || {
        let connection =
            if delay.calls() == 0 { Connection::Silent } else { Connection::ToEmptyServer };
        delay.call().await.map(|()| connection)
    };
    let node = RedisRsNode::connect(rt, connect).await.expect("should connect");
    let node = node.with_timeout(timeout);

    let visits = CALLERS.run(rt, async |_| node.get(b"ada").await).await;
    // Let the last reconnect end.
    rt.sleep(ms(10_000)).await;
    visits
}

async fn a_reconnect_outlasts_its_callers<R: Runtime>(rt: R) {
    // Calls end with their own timeout, or are dropped before it.
    for timeout in [ms(250), ms(2_000)] {
        let delay = CALLERS.slow_connect(&rt);
        let visits = visit(&rt, &delay, timeout).await;

        assert_eq!(visits.arrived(..ms(3_000)).served, 0);
        visits.assert_served(ms(5_000)..);
        assert_eq!(delay.calls(), 2);
    }
}

async fn a_reconnect_is_abandoned_after_ten_seconds<R: Runtime>(rt: R) {
    for (connect_time, recovers) in [(ms(9_900), true), (ms(10_100), false)] {
        let delay = Dependency::new(&rt, connect_time, Duration::ZERO..Duration::ZERO);
        let tally = visit(&rt, &delay, ms(2_000)).await.arrived(..);
        assert_eq!(tally.served > 0, recovers, "{connect_time:?}: {tally:?}");
    }
}

/// Checks the errors of a node whose connections break, and whose first reconnect ends with `fail`.
async fn assert_reported<E, Fut>(rt: &impl Runtime, fail: fn() -> Fut, expected: &str)
where
    E: 'static,
    Fut: Future<Output = E> + Send + 'static,
{
    let connects = Arc::new(AtomicU32::new(0));
    let connect = async move || {
        if connects.fetch_add(1, Ordering::Relaxed) == 1 {
            return Err(fail().await);
        }
        Ok(Connection::Broken)
    };
    let node = RedisRsNode::connect(rt, connect).await.map_err(drop).expect("should connect");
    let call = async || {
        rt.sleep(ms(12_000)).await;
        node.get(b"ada").await.expect_err("should fail")
    };
    for _ in 0..3 {
        assert_eq!(call().await.to_string(), "node unreachable: broken pipe");
    }

    let error = call().await;
    let text = error.to_string();
    assert!(text.starts_with("node unreachable: broken pipe (failed to reconnect: "), "{text}");
    assert!(text.contains(expected), "{text}");
    assert!(error.is_retryable());
    let NodeError::Unavailable { source, .. } = error else { panic!("unexpected {error:?}") };
    assert!(source.downcast_ref().is_some_and(RedisError::is_connection_dropped));

    // These start the second reconnect, which succeeds.
    call().await;
    call().await;
    assert_eq!(call().await.to_string(), "node unreachable: broken pipe");
}

async fn calls_report_why_a_reconnect_failed<R: Runtime>(rt: R) {
    let login = || ready(RedisError::from((ErrorKind::AuthenticationFailed, "wrong password")));
    assert_reported(&rt, login, "wrong password").await;
    assert_reported(&rt, || ready(io::Error::other("no route")), "no route").await;
    let boxed = || ready(Box::<dyn Error + Send + Sync>::from("no token"));
    assert_reported(&rt, boxed, "no token").await;
    assert_reported(&rt, || ready(7_u8), "an error of type `u8`").await;
    assert_reported(&rt, pending::<()>, "limit of 10s").await;
}

in_virtual_time! {
    seeds = 1;
    a_reconnect_outlasts_its_callers,
    a_reconnect_is_abandoned_after_ten_seconds,
    calls_report_why_a_reconnect_failed,
}
