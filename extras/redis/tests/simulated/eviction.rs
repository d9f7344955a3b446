//! Components notice when an operator changes their server's eviction policy.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{Either, join4, select};
use mtaio::cache::{CacheNode, NodeFuture};
use mtaio::lease::{Lease, Once};
use mtaio::limit::Rate;
use mtaio::monitor::{Monitor, Page, Registry};
use mtaio::pipeline::Source;
use mtaio::{Runtime, RuntimeExt, with_causes};
use mtaio_jobs::{Job, JobQueue};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::lease::RedisLeases;
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_redis::stream::Consumer;
use mtaio_redis::{Endpoint, RedisNode, Script, ScriptNode};
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Explore, Sim};
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::ms;

const CHECK: &str = include_str!("../../src/may_evict.lua");
const MINUTE: Duration = Duration::from_mins(1);

// The replies to a check.
const NO_EVICTION: i64 = 0;
const ALL_KEYS: i64 = 1;
const DENIED: i64 = 2;
const VOLATILE: i64 = 3;

/// The components' keys. The keys that a `volatile-*` policy can evict come first.
const KEYS: [&str; 6] = [
    "mtaio:lease:leader",
    "mtaio:once:reports",
    "mtaio:permits:permits",
    "mtaio:rate:tokens",
    "mtaio:jobs:{mails}",
    "orders",
];

const RAISED_GAUGES: [&str; 4] = [
    "mtaio_jobs_evictable{name=\"mails\"} 1",
    "mtaio_shared_limit_evictable{name=\"permits\"} 1",
    "mtaio_shared_limit_evictable{name=\"tokens\"} 1",
    "mtaio_stream_evictable{name=\"orders\"} 1",
];

/// A server whose policy the test controls, and a client of it.
#[derive(Clone)]
struct Server {
    net: Net,
    host: Host,
    node: RedisNode,
    policy: Arc<AtomicI64>,
    /// The checks that the server has run.
    checks: Arc<AtomicUsize>,
    /// Those of them that were for a claim.
    claim_checks: Arc<AtomicUsize>,
    /// The checks that were started through this type's `ScriptNode`.
    attempted_checks: Arc<AtomicUsize>,
    do_checks_hang: Arc<AtomicBool>,
}

impl Server {
    fn start(rt: &Sim, policy: i64) -> Self {
        let net = Net::new(rt);
        net.set_all_links(Link::new().latency(ms(1)));
        let redis = Redis::new(rt);
        redis.listen(&net.host("redis"), 6379).unwrap();

        let policy = Arc::new(AtomicI64::new(policy));
        let checks = Arc::<AtomicUsize>::default();
        let current = Arc::clone(&policy);
        let counter = Arc::clone(&checks);
        let claim_checks = Arc::<AtomicUsize>::default();
        let claim_counter = Arc::clone(&claim_checks);
        redis.script(CHECK, "any hash", move |call| {
            counter.fetch_add(1, Ordering::Relaxed);
            let is_for_claim = call.keys()[0].starts_with(b"mtaio:once:");
            claim_counter.fetch_add(usize::from(is_for_claim), Ordering::Relaxed);
            Reply::Array(vec![Reply::Integer(current.load(Ordering::Relaxed))])
        });

        let host = net.host("api");
        let node = RedisNode::builder(Endpoint::new("redis", 6379)).connect(&host).unwrap();
        Self {
            net,
            host,
            node,
            policy,
            checks,
            claim_checks,
            attempted_checks: Arc::default(),
            do_checks_hang: Arc::default(),
        }
    }

    /// Changes the policy, and waits for a minute.
    async fn switch_to(&self, policy: i64) {
        self.policy.store(policy, Ordering::Relaxed);
        self.host.sleep(MINUTE).await;
    }
}

impl ScriptNode for Server {
    fn run_script<'a>(
        &'a self,
        script: &'a Script,
        key: &'a [u8],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<i64>> {
        if script.text() == CHECK {
            self.attempted_checks.fetch_add(1, Ordering::Relaxed);
            if self.do_checks_hang.load(Ordering::Relaxed) {
                return Box::pin(pending());
            }
        }
        self.node.run_script(script, key, arguments)
    }

    fn run_text_script<'a>(
        &'a self,
        script: &'a Script,
        keys: &'a [&'a [u8]],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<Vec<u8>>> {
        self.node.run_text_script(script, keys, arguments)
    }
}

/// The signals that a service with every component gives its operator.
struct Service {
    server: Server,
    registry: Registry,
    log: Recorder,
}

impl Service {
    /// Runs `scenario` while the service holds a lease and a permit, has idle workers and an idle
    /// consumer, and takes tokens and claims.
    fn run(policy: i64, scenario: impl AsyncFnOnce(&Self)) {
        let log = Recorder::warnings();
        let _guard = set_subscriber(log.clone());
        Sim::run(0, |rt| async move {
            let server = Server::start(&rt, policy);
            let service = Self { server, registry: Registry::new(), log };
            let scenario = async {
                rt.sleep(ms(10_000)).await;
                scenario(&service).await;
            };
            let ended = select(Box::pin(service.work()), Box::pin(scenario)).await;
            assert!(matches!(ended, Either::Right(_)), "the service should keep running");
        });
    }

    async fn work(&self) {
        let Server { host, node, .. } = &self.server;
        let lease = Lease::builder(node, "leader").build(host).unwrap();
        let once = Once::builder(node, "reports").build(host).unwrap();
        let permits = SharedConcurrencyLimiter::builder(node, "permits", 1).build(host).unwrap();
        let rate = Rate::per_second(1).unwrap();
        let tokens = SharedRateLimiter::builder(node, "tokens", rate, 1).build(host).unwrap();
        let queue = JobQueue::<u32>::builder("mails").build(host, RedisJobs::new(node)).unwrap();
        let orders = Consumer::builder(node, "orders", "billing").poll_interval(ms(5_000));
        let orders = orders.build(host).unwrap();

        macro_rules! watch {
            ($($name:literal: $component:ident),+) => {$(
                let watched = $component.clone();
                self.registry.watch($name, move || watched.stats()).unwrap();
            )+};
        }
        watch!("leader": lease, "permits": permits, "tokens": tokens);
        watch!("mails": queue, "orders": orders);

        let _permit = permits.acquire().await.unwrap();
        let calls = async {
            for id in 0..u32::MAX {
                tokens.acquire().await.unwrap();
                // It fails while the server may evict claims.
                drop(once.claim(&id.to_string()).await);
                host.sleep(ms(5_000)).await;
            }
        };
        let workers = queue.run(1, async |_: Job<u32>| Ok::<(), String>(())).into_future();
        let _ended = join4(calls, workers, lease.run(|_| pending::<()>()), orders.take()).await;
    }

    /// How often each of [`KEYS`] has been warned about.
    fn warnings(&self) -> [usize; 6] {
        let events = self.log.events();
        KEYS.map(|key| {
            let fields = events.iter().filter_map(|event| event.field("key"));
            fields.filter(|field| field.trim_matches('"') == key).count()
        })
    }

    fn raised_gauges(&self) -> Vec<String> {
        let metrics = self.registry.gather().to_prometheus();
        let raised = metrics.lines().filter(|it| it.contains("_evictable{") && it.ends_with(" 1"));
        let mut raised: Vec<_> = raised.map(str::to_owned).collect();
        raised.sort();
        raised
    }

    fn problems(&self) -> Vec<String> {
        let problems = Page::new(&self.server.host, "shop", &self.registry).problems();
        let mut problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
        problems.sort();
        problems
    }
}

#[test]
fn each_new_risk_is_logged_within_a_minute_and_sets_the_gauges_but_lists_no_problem() {
    Service::run(NO_EVICTION, async |service| {
        for (policy, warnings, gauges) in [
            (NO_EVICTION, [0; 6], &[][..]),
            (VOLATILE, [1, 1, 1, 1, 0, 0], &RAISED_GAUGES[1..3]),
            (ALL_KEYS, [1; 6], &RAISED_GAUGES),
            (ALL_KEYS, [1; 6], &RAISED_GAUGES),
            (NO_EVICTION, [1; 6], &[]),
            (ALL_KEYS, [2; 6], &RAISED_GAUGES),
        ] {
            service.server.switch_to(policy).await;
            assert_eq!(service.warnings(), warnings, "policy {policy}");
            assert_eq!(service.raised_gauges(), gauges, "policy {policy}");
            assert_eq!(service.problems(), [""; 0], "policy {policy}");
        }
    });
}

#[test]
fn the_problems_are_those_of_the_first_check() {
    let names = ["leader", "orders", "permits", "tokens"];
    let problems = names.map(|name| format!("{name} may be forgotten: its server evicts keys"));
    Service::run(ALL_KEYS, async |service| {
        assert_eq!(service.problems(), problems);
        assert_eq!(service.raised_gauges(), RAISED_GAUGES);

        service.server.switch_to(NO_EVICTION).await;
        assert_eq!(service.problems(), problems);
        assert_eq!(service.raised_gauges(), [""; 0]);
    });
}

#[test]
fn a_monitor_records_the_gauges_that_appear() {
    Service::run(NO_EVICTION, async |service| {
        let monitor = Monitor::builder(&service.server.host).registry(&service.registry);
        let monitor = monitor.without_system().start().unwrap();
        service.server.switch_to(NO_EVICTION).await;
        let series = monitor.stats().series;

        service.server.switch_to(ALL_KEYS).await;
        assert_eq!(monitor.stats().series, series + 2);
        for gauge in ["mtaio_jobs_evictable", "mtaio_stream_evictable"] {
            assert_eq!(monitor.history(gauge, ..).len(), 1, "{gauge}");
        }
    });
}

#[test]
fn a_denied_check_keeps_the_last_result_and_is_the_last_check() {
    for (first, second, gauges) in [
        (NO_EVICTION, NO_EVICTION, &[][..]),
        (NO_EVICTION, ALL_KEYS, &RAISED_GAUGES),
        (DENIED, ALL_KEYS, &[]),
    ] {
        Service::run(first, async |service| {
            service.server.switch_to(second).await;
            let before = (service.problems(), service.warnings());

            service.server.switch_to(DENIED).await;
            // A claim fails and asks again, so that a new permission applies immediately.
            let Server { checks, claim_checks, .. } = &service.server;
            let others = || checks.load(Ordering::Relaxed) - claim_checks.load(Ordering::Relaxed);
            let checks = others();
            service.server.switch_to(DENIED).await;

            assert_eq!(others(), checks);
            assert_eq!((service.problems(), service.warnings()), before);
            assert_eq!(service.raised_gauges(), gauges);
        });
    }
}

/// A serverless process is frozen once it has replied. A check that timed out meanwhile would close
/// the connection under the next call.
#[test]
fn a_claim_leaves_no_check_in_flight() {
    Sim::explore(Explore::new().seeds(0..20), async |rt| {
        let Server { host, node, checks, .. } = Server::start(&rt, NO_EVICTION);
        let once = Once::builder(&node, "reports").build(&host).unwrap();
        let process = host.clone();
        let requests = host.spawn(async move {
            drop(once.claim("first").await.unwrap());
            process.sleep(MINUTE).await;
            drop(once.claim("second").await.unwrap());
            process.sleep(Duration::from_micros(200)).await;

            process.stall(ms(3_000));
            process.sleep(ms(1)).await;
            node.ping().await
        });

        requests.await.unwrap().unwrap();
        assert_eq!(checks.load(Ordering::Relaxed), 2);
    });
}

/// A claim starts a check that is due before it knows whether the server is up.
#[test]
fn checks_that_fail_in_an_outage_delay_no_claim_and_resume_after_it() {
    Sim::explore(Explore::new().seeds(0..20), async |rt| {
        let server = Server::start(&rt, NO_EVICTION);
        let builder = Once::builder(&RedisLeases::new(&server), "reports").timeout(ms(500));
        let once = builder.build(&server.host).unwrap();
        drop(once.claim("first").await.unwrap());

        server.net.partition(["api"], ["redis"]);
        server.policy.store(ALL_KEYS, Ordering::Relaxed);
        let before = server.attempted_checks.load(Ordering::Relaxed);
        for id in 0..100 {
            let next = rt.now() + ms(1_000);
            once.claim(&format!("during {id}")).await.unwrap_err();
            assert!(rt.now() + ms(400) < next, "a claim should end at its timeout");
            rt.sleep_until(next).await;
        }
        assert_eq!(server.attempted_checks.load(Ordering::Relaxed) - before, 3);

        server.net.heal();
        rt.sleep(ms(5_000)).await;
        for id in 0..30 {
            if once.claim(&format!("after {id}")).await.is_err() {
                break;
            }
            rt.sleep(ms(1_000)).await;
        }
        let error = once.claim("last").await.unwrap_err();
        assert!(with_causes(&error).contains("`maxmemory-policy`"), "{error:?}");
    });
}

#[test]
fn claims_fail_for_as_long_as_the_server_may_evict_them() {
    for policy in [ALL_KEYS, VOLATILE] {
        Sim::explore(Explore::new().seeds(0..20), async |rt| {
            let server = Server::start(&rt, policy);
            let once = Once::builder(&server.node, "reports").build(&server.host).unwrap();
            for _ in 0..2 {
                let error = with_causes(&once.claim("monday").await.unwrap_err());
                assert!(error.contains("set `maxmemory-policy` to `noeviction`"), "{error}");
            }

            server.policy.store(NO_EVICTION, Ordering::Relaxed);
            assert!(once.claim("monday").await.unwrap().is_some(), "the id should still be free");
            assert!(once.claim("monday").await.unwrap().is_none());
        });
    }
}

/// The components run outside the host, so a check that outlived them would count as a leak.
#[test]
fn a_check_that_hangs_delays_no_renewal_and_ends_with_its_component() {
    const TTL: Duration = Duration::from_secs(3);

    Sim::run(0, |rt| async move {
        let server = Server::start(&rt, NO_EVICTION);
        let lease = Lease::builder(&RedisLeases::new(&server), "leader").ttl(TTL).timeout(MINUTE);
        let lease = lease.build(&rt).unwrap();
        let [permits, rival] = [(); 2].map(|()| {
            let builder = SharedConcurrencyLimiter::builder(&server, "permits", 1);
            builder.ttl(TTL).timeout(TTL / 2).build(&rt).unwrap().without_waiting()
        });
        let queue = JobQueue::<u32>::builder("mails").lease(TTL);
        let queue = queue.build(&rt, RedisJobs::new(&server)).unwrap();

        let held = lease.acquire().await.unwrap();
        let permit = permits.acquire().await.unwrap();
        rival.acquire().await.unwrap_err();
        queue.push(&1).await.unwrap();
        server.do_checks_hang.store(true, Ordering::Relaxed);

        let run = queue.run(1, async |_: Job<u32>| {
            for _ in 0..70 {
                rt.sleep(ms(1_000)).await;
                assert!(held.is_valid());
                assert!(rival.acquire().await.is_err(), "the permit should be renewed");
            }
            Ok::<(), String>(())
        });
        let report = run.until_idle().await;
        assert_eq!((report.succeeded, report.failed, report.lost), (1, 0, 0), "{report:?}");

        held.release().await;
        drop(permit);
        rt.sleep(ms(1_000)).await;
    });
}
