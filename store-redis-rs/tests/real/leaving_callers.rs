//! A node reconnects although connecting takes longer than its callers wait.

use std::future::{pending, ready};
use std::time::Duration;

use mtaio::cache::CacheNode;
use mtaio::{Runtime, RuntimeExt};
use mtaio_redis_rs::RedisRsNode;
use mtaio_test::callers::{Callers, Dependency, Visits};
use mtaio_test::{in_virtual_time, ms};
use redis::aio::ConnectionLike;
use redis::{Cmd, Pipeline, RedisFuture, Value};

const CALLERS: Callers = Callers { every: ms(1_000), leave_after: ms(1_000), during: ms(30_000) };

/// A connection to an empty server, or one that never replies.
#[derive(Clone)]
struct Connection {
    is_dead: bool,
}

impl ConnectionLike for Connection {
    fn req_packed_command<'a>(&'a mut self, _: &'a Cmd) -> RedisFuture<'a, Value> {
        if self.is_dead { Box::pin(pending()) } else { Box::pin(ready(Ok(Value::Nil))) }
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
    let connect = move || async move {
        let is_dead = delay.calls() == 0;
        delay.call().await.map(|()| Connection { is_dead })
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

in_virtual_time! {
    seeds = 1;
    a_reconnect_outlasts_its_callers,
    a_reconnect_is_abandoned_after_ten_seconds,
}
