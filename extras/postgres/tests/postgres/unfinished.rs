//! The warning about calls that are all cut short, in virtual time. `mistakes::slow_connects` tests
//! it and its remedies with real pools.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use mtaio::cache::CacheNode;
use mtaio::lease::Once;
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt, with_causes};
use mtaio_jobs::JobQueue;
use mtaio_postgres::driver::{Connection, DriverError, Param, Pool};
use mtaio_postgres::{PostgresJobs, PostgresNode};
use mtaio_sim::Sim;
use mtaio_test::callers::Callers;
use mtaio_test::log::{Entry, Recorder, set_subscriber};
use mtaio_test::ms;
use parking_lot::Mutex;

use crate::proxy::Delays;

const SLOW_CONNECT: Delays = Delays { connect: ms(1_300), statement: ms(1) };
const SLOW_CONNECT_AND_STATEMENT: Delays = Delays { connect: ms(900), statement: ms(200) };

const HOUR: Duration = Duration::from_hours(1);

/// A pool that connects for every call, and each of its connections.
#[derive(Clone)]
struct Slow(Sim, Delays);

impl Pool for Slow {
    type Connection = Self;

    async fn acquire(&self) -> Result<Self, DriverError> {
        self.0.sleep(self.1.connect).await;
        Ok(self.clone())
    }

    fn discard(_: Self) {}

    fn max_size(&self) -> usize {
        usize::MAX
    }
}

impl Connection for Slow {
    async fn query(&mut self, _: &str, _: &[Param<'_>]) -> Result<Option<Vec<u8>>, DriverError> {
        self.0.sleep(self.1.statement).await;
        Ok(None)
    }
}

/// A pool whose server rejects every login after 100 ms.
struct Rejecting(Sim);

impl Pool for Rejecting {
    type Connection = Slow;

    async fn acquire(&self) -> Result<Slow, DriverError> {
        self.0.sleep(ms(100)).await;
        Err(DriverError::server("28P01", "password authentication failed"))
    }

    fn discard(_: Slow) {}

    fn max_size(&self) -> usize {
        usize::MAX
    }
}

/// Runs a scenario, and returns the second of each warning.
fn warnings(scenario: impl AsyncFn(&Sim)) -> Vec<u64> {
    let seconds = Arc::<Mutex<Vec<u64>>>::default();
    Sim::run(0, async |rt| {
        let began = rt.now();
        let clock = rt.clone();
        let seconds = Arc::clone(&seconds);
        let log = Recorder::new(|metadata| metadata.target() == "mtaio::postgres");
        let _guard = set_subscriber(log.on_entry(move |entry| {
            if matches!(entry, Entry::Event(_)) {
                seconds.lock().push((clock.now() - began).as_secs());
            }
        }));
        scenario(&rt).await;
    });
    seconds.lock().clone()
}

async fn cancel_a_call(rt: &Sim, node: &PostgresNode, after: Duration) {
    assert!(timeout(rt, after, node.ping()).await.is_err(), "the call should be cancelled");
}

#[test]
fn it_warns_after_5_seconds_and_then_once_a_minute() {
    for delays in [SLOW_CONNECT, SLOW_CONNECT_AND_STATEMENT] {
        let seconds = warnings(async |rt| {
            let node = PostgresNode::new(rt, Slow(rt.clone(), delays));
            let callers = Callers { every: ms(500), leave_after: ms(1_000), during: ms(150_000) };
            let visits = callers.run(rt, async |_| node.ping().await).await;
            assert_eq!(visits.arrived(..).served, 0);
        });
        assert_eq!(seconds, [6, 66, 126], "{delays:?}");
    }
}

#[test]
fn the_warning_names_the_remedies_and_no_key() {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let node = PostgresNode::new(&rt, Slow(rt.clone(), SLOW_CONNECT));
        let once = Once::builder(&node, "secret").build(&rt).expect("valid settings");
        for _ in 0..6 {
            once.claim("secret").await.expect_err("the claim should time out");
        }
    });

    let [message, schema, waited] = &log.fields()[..] else { panic!("{:?}", log.events()) };
    assert_eq!([schema, waited], ["schema=\"mtaio\"", "waited=1s"]);
    for text in ["longer than callers wait", "`timeout`", "`node_timeout`", "`min_connections(1)`"]
    {
        assert!(message.contains(text), "{message}");
    }
}

#[test]
fn the_stores_own_timeout_also_warns_and_is_named_in_the_error() {
    for delays in [SLOW_CONNECT, SLOW_CONNECT_AND_STATEMENT] {
        let seconds = warnings(async |rt| {
            let store = PostgresJobs::builder(Slow(rt.clone(), delays)).timeout(ms(1_000));
            let store = store.build(rt).expect("valid settings");
            let queue = JobQueue::<u32>::builder("jobs").build(rt, store).expect("valid settings");
            for _ in 0..10 {
                let error = with_causes(&queue.push(&1).await.expect_err("should time out"));
                assert!(error.contains("the store's `timeout`"), "{error}");
            }
        });
        assert_eq!(seconds, [6], "{delays:?}");
    }
}

#[test]
fn rare_calls_that_all_time_out_cause_a_warning() {
    let seconds = warnings(async |rt| {
        let node = PostgresNode::new(rt, Slow(rt.clone(), SLOW_CONNECT));
        for _ in 0..4 {
            cancel_a_call(rt, &node, ms(1_000)).await;
            rt.sleep(HOUR).await;
        }
    });
    assert_eq!(seconds, [3 * 3_601 + 1]);
}

#[test]
fn old_cancelled_calls_and_idle_time_cause_no_warning() {
    for idle in [ms(6_000), HOUR] {
        let seconds = warnings(async |rt| {
            let node = PostgresNode::new(rt, Slow(rt.clone(), SLOW_CONNECT));
            for _ in 0..2 {
                join_all((0..20).map(|_| cancel_a_call(rt, &node, ms(1_000)))).await;
                rt.sleep(idle).await;
            }
            node.ping().await.expect("a patient call should succeed");
        });
        assert!(seconds.is_empty(), "{seconds:?}");
    }
}

#[test]
fn a_shutdown_that_drops_many_calls_causes_no_warning() {
    let seconds = warnings(async |rt| {
        let node = PostgresNode::new(rt, Slow(rt.clone(), SLOW_CONNECT));
        for _ in 0..10 {
            // This one is never polled.
            let _call = node.ping();
            rt.sleep(ms(1_000)).await;
        }

        let mut calls = Vec::new();
        for _ in 0..100 {
            let mut call = node.ping();
            assert!(call.as_mut().now_or_never().is_none());
            calls.push(call);
            rt.sleep(ms(10)).await;
        }
        drop(calls);
    });
    assert!(seconds.is_empty(), "{seconds:?}");
}

#[test]
fn there_is_no_warning_while_some_calls_succeed_or_return_their_cause() {
    let seconds = warnings(async |rt| {
        let slow = PostgresNode::new(rt, Slow(rt.clone(), SLOW_CONNECT));
        let rejecting = PostgresNode::new(rt, Rejecting(rt.clone()));
        for (node, succeeds) in [(slow, true), (rejecting, false)] {
            for _ in 0..10 {
                for _ in 0..4 {
                    cancel_a_call(rt, &node, ms(50)).await;
                    rt.sleep(ms(950)).await;
                }
                assert_eq!(node.ping().await.is_ok(), succeeds);
            }
        }
    });
    assert!(seconds.is_empty(), "{seconds:?}");
}
