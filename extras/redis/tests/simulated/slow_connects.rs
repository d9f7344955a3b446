//! A node recovers although connecting takes longer than its calls wait.

use std::io;
use std::time::Duration;

use futures_util::future::join;
use mtaio::cache::CacheNode;
use mtaio::time::Deadline;
use mtaio::{Runtime, RuntimeExt, with_causes};
use mtaio_redis::{Address, Endpoint, Login, RedisBuilder, RedisNode};
use mtaio_runtime::Network;
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_test::callers::{Callers, Visits};
use mtaio_test::ms;

const TIMEOUT: Duration = ms(250);

/// 100 calls a second, which wait for the node's timeout.
const CALLERS: Callers = Callers { every: ms(10), leave_after: ms(1_000), during: ms(2_000) };

/// Runs a scenario on a host whose packets take `latency` to reach a server named `redis`.
fn simulate(latency: Duration, scenario: impl AsyncFnOnce(&Net, &Host)) {
    Sim::run(0, async |rt| {
        let net = Net::new(&rt);
        net.set_all_links(Link::new().latency(latency));
        let redis = Redis::new(&rt);
        redis.listen(&net.host("redis"), 6379).unwrap();

        scenario(&net, &net.host("app")).await;
        rt.sleep(ms(60_000)).await;
        net.host("redis").crash();
    });
}

fn builder() -> RedisBuilder {
    RedisNode::builder(Endpoint::new("redis", 6379)).timeout(TIMEOUT)
}

/// Builds a node whose connector waits before it dials, as for a name lookup.
fn delayed(builder: RedisBuilder, app: &Host, delay: Duration) -> RedisNode {
    let host = app.clone();
    let connect = async move |to: Address| {
        host.sleep(delay).await;
        host.dial(to.host(), to.port()).await
    };
    builder.build(app, connect).unwrap()
}

async fn visit(app: &Host, node: &RedisNode, callers: Callers) -> Visits {
    callers.run(app, async |_| node.get(b"ada").await).await
}

#[track_caller]
fn assert_first_connection_serves(node: &RedisNode, visits: &Visits) {
    assert_eq!(visits.arrived(..ms(10)).served, 0, "the connect should outlast the first call");
    visits.assert_served(ms(1_000)..);
    assert_eq!(node.stats().connections, 1);
}

#[test]
fn a_call_that_times_out_keeps_the_connection_that_it_has_waited_for() {
    // With the round trips of TCP and the handshake, connecting takes 300 ms.
    simulate(ms(10), async |_, app| {
        let node = delayed(builder(), app, ms(260));
        let visits = visit(app, &node, Callers { during: ms(30_000), ..CALLERS }).await;

        let tally = visits.arrived(..);
        assert!(tally.total() == 3_000 && tally.served >= 2_988, "{tally:?}");
        assert_first_connection_serves(&node, &visits);
    });
}

#[test]
fn a_distant_server_gets_the_whole_timeout_for_its_first_reply() {
    for latency in [ms(50), ms(75), ms(120)] {
        simulate(latency, async |_, app| {
            let node = builder().connect(app).unwrap();
            assert_first_connection_serves(&node, &visit(app, &node, CALLERS).await);
        });
    }
}

#[test]
fn a_call_that_has_waited_for_a_permit_keeps_the_connection() {
    simulate(ms(20), async |_, app| {
        let node = builder().max_in_flight(1).connect(app).unwrap();
        let tally = visit(app, &node, CALLERS).await.arrived(..);

        assert_ne!(tally.failed, 0, "the node should be overloaded");
        assert_eq!(node.stats().connections, 1);
    });
}

#[test]
fn a_connect_outlasts_the_deadlines_of_its_callers() {
    simulate(ms(10), async |_, app| {
        let node = delayed(builder(), app, ms(260));
        let call = async |_| {
            let result = Deadline::after(app, ms(100)).run(app, node.get(b"ada")).await;
            result.map_err(drop)?.map_err(drop)
        };
        assert_first_connection_serves(&node, &CALLERS.run(app, call).await);
    });
}

#[test]
fn a_slow_login_outlasts_its_calls() {
    simulate(ms(10), async |_, app| {
        let host = app.clone();
        let login = async move |_: Address| {
            host.sleep(ms(260)).await;
            io::Result::Ok(Login::new("default", "token"))
        };
        let node = builder().login(login).connect(app).unwrap();
        assert_first_connection_serves(&node, &visit(app, &node, CALLERS).await);
    });
}

#[test]
fn a_slow_sentinel_outlasts_its_calls() {
    simulate(ms(10), async |net, app| {
        let sentinel = Redis::new(app);
        sentinel.listen(&net.host("sentinel"), 26379).unwrap();
        let address = ["redis", "6379"].map(|part| Reply::Bulk(part.into()));
        sentinel.intercept(move |_| Some(Reply::Array(address.to_vec())));
        net.set_link("app", "sentinel", Link::new().latency(ms(130)));

        let node = builder().sentinels([Endpoint::new("sentinel", 26379)]).connect(app).unwrap();
        assert_first_connection_serves(&node, &visit(app, &node, CALLERS).await);
        net.host("sentinel").crash();
    });
}

/// Each new connection for calls would also restart the one for subscriptions.
#[cfg(feature = "jobs")]
#[test]
fn workers_subscribe_to_wakeups_over_a_slow_connect() {
    use mtaio_jobs::{Job, JobExt, JobQueue};
    use mtaio_redis::jobs::RedisJobs;

    simulate(ms(10), async |_, app| {
        let queue = |node| JobQueue::<u32>::builder("mails").build(app, RedisJobs::new(node));
        let node = delayed(builder(), app, ms(260));
        let other_node = builder().connect(app).unwrap();
        let worker = queue(&node).unwrap();
        let pusher = queue(&other_node).unwrap();

        let stop = mtaio::CancellationToken::new();
        let workers = worker.run(1, async |job: Job<u32>| job.set_result(&job.age())).until(&stop);
        let pushing = async {
            visit(app, &node, CALLERS).await;
            for _ in 0..5 {
                app.sleep(ms(1_370)).await;
                let id = pusher.push(&0).await.unwrap().id;
                let age: Duration = pusher.wait(&id).await.unwrap().result().unwrap().unwrap();
                assert!(age <= ms(60), "a wakeup should start the job, but it waited {age:?}");
            }
            stop.cancel();
        };
        let ((), report) = join(pushing, workers.into_future()).await;
        report.into_result().unwrap();
        assert_eq!(node.stats().connections, 2);
    });
}

#[test]
fn a_connection_that_is_silent_after_its_handshake_is_closed_after_one_timeout() {
    simulate(ms(10), async |net, app| {
        let node = delayed(builder(), app, ms(260));
        let start = app.now();
        node.ping().await.unwrap_err();

        app.sleep_until(start + ms(305)).await;
        net.partition(["app"], ["redis"]);
        app.sleep_until(start + ms(299) + TIMEOUT).await;
        assert!(node.stats().is_connected);
        app.sleep(ms(2)).await;
        assert!(!node.stats().is_connected);
    });
}

#[test]
fn a_silent_connection_is_closed_while_calls_wait_for_permits() {
    simulate(ms(20), async |net, app| {
        let node = builder().max_in_flight(1).connect(app).unwrap();
        let silence = async {
            app.sleep(ms(1_000)).await;
            net.partition(["app"], ["redis"]);
            assert!(node.stats().is_connected);
            // One last reply may be on its way.
            app.sleep(ms(21) + TIMEOUT).await;
            assert!(!node.stats().is_connected);
        };
        join(visit(app, &node, CALLERS), silence).await;
    });
}

#[test]
fn a_connect_that_outlasts_the_nodes_limit_fails_and_names_the_setting() {
    simulate(ms(10), async |_, app| {
        let node = delayed(RedisNode::builder(Endpoint::new("redis", 6379)), app, ms(1_300));
        let text = with_causes(&node.ping().await.unwrap_err());
        let expected = "no connection to redis:6379 within 1s (`connect_timeout`)";
        assert!(text.contains(expected), "{text}");
    });
}
