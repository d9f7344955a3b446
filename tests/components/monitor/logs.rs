//! The events and spans that each component sends to `tracing`.

use std::fmt;
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures::future::{join_all, select};
use mtaio::cache::TtlCache;
use mtaio::executor::Drain;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter, Window, WindowLimiter};
use mtaio::monitor::Registry;
use mtaio::pipeline::{Outcome, Parallel, Source, pipeline};
use mtaio::policy::{Attempt, BreakerSettings, CircuitBreaker, Endpoints, Hedge, Policy, Retry};
use mtaio::supervisor::{Restart, Supervisor};
use mtaio::time::Backoff;
use mtaio::{
    CancellationToken, ResourceScope, RetryAfter, Retryable, Runtime, RuntimeExt, TaskExecutor,
};
use mtaio_runtime::Instant;
use mtaio_sim::Sim;
use mtaio_test::log::{Record, Recorder, set_subscriber};
use mtaio_test::ms;

mod batch_writer;
mod blind;
mod blocking;
mod brokers;
mod cascades;
mod close_errors;
mod debouncer;
mod dips;
mod lost_events;
mod max_wait;
mod monitor;
mod names;
mod node_breakers;
mod orphaned;
mod outages;
mod overflow;
mod per_key;
mod refreshes;
mod removals;
mod stderr;
mod stuck;
mod unobserved;
mod waits;

fn recorder() -> Recorder {
    Recorder::new(|metadata| metadata.target().starts_with("mtaio::"))
}

/// Each event as a line: its level, the spans around it, its message and its fields.
fn event_lines(log: &Recorder) -> Vec<String> {
    let line = |event: &Record| {
        let spans: Vec<_> = event.scope.iter().map(span_line).collect();
        format!("{} [{}]{}", event.level, spans.join("/"), fields(event))
    };
    log.events().iter().map(line).collect()
}

fn span_line(span: &Record) -> String {
    format!("{}{}", span.name, fields(span))
}

fn fields(record: &Record) -> String {
    let field = |(name, value): &(&str, String)| match *name {
        "message" => format!(" {value}"),
        _ => format!(" {name}={value}"),
    };
    record.fields.iter().map(field).collect()
}

/// Runs a scenario, and returns the lines and the spans.
fn logged<F: Future<Output = ()>>(scenario: impl FnOnce(Sim) -> F) -> (Vec<String>, Vec<String>) {
    let log = recorder();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, scenario);
    (event_lines(&log), log.spans().iter().map(span_line).collect())
}

#[test]
fn a_run_of_a_policy_is_a_span_with_its_attempts_inside() {
    let (lines, spans) = logged(async |rt: Sim| {
        let retry =
            Retry::constant(ms(10)).max_attempts(3).any_error().log_errors().build().unwrap();
        let policy = Policy::builder(&rt).retry(retry).timeout(ms(50)).build().unwrap();
        let result = policy.run(async |attempt: Attempt| match attempt.number() {
            1 => Err("bu\nsy"),
            2 => std::future::pending().await,
            _ => Ok(()),
        });
        result.await.unwrap();
        policy.run(async |_| Err::<(), _>("down")).await.unwrap_err();
    });
    let next = "an attempt failed and will be retried";
    let expected = [
        format!(
            "WARN [policy/attempt number=1 otel.status_code=\"ERROR\"] {next} attempt=1 delay=10ms \
             error=\"bu\\nsy\" error.type=\"&str\""
        ),
        "DEBUG [policy/attempt number=2] a call timed out limit=50ms error.type=\"timeout\"".into(),
    ];
    assert_eq!(lines[..2], expected);
    assert!(lines[2].contains("attempt=2 delay=10ms error=\"") && lines[2].contains("\"timeout\""));
    let last = lines.last().unwrap();
    assert!(last.starts_with("DEBUG [policy/attempt number=3"), "{last}");
    assert!(last.ends_with("not be retried attempt=3 reason=attempt limit reached"), "{last}");
    let failed = " otel.status_code=\"ERROR\"";
    let expected = [
        "policy".to_owned(),
        format!("attempt number=1{failed}"),
        format!("attempt number=2{failed}"),
        "attempt number=3".into(),
        format!("policy{failed}"),
    ];
    assert_eq!(spans[..5], expected);
}

#[test]
fn a_cancelled_run_is_dropped_in_its_span_and_has_not_failed() {
    struct LogsItsDrop;

    impl Drop for LogsItsDrop {
        fn drop(&mut self) {
            tracing::info!(target: "mtaio::test", "dropped");
        }
    }

    let (lines, spans) = logged(async |rt: Sim| {
        let policy = Policy::builder(&rt).timeout(ms(50)).build().unwrap();
        let run = policy.run(async |_| {
            let _guard = LogsItsDrop;
            std::future::pending::<Result<(), &str>>().await
        });
        select(pin!(run), pin!(rt.sleep(ms(10)))).await;
    });
    assert_eq!(lines, ["INFO [policy] dropped"]);
    assert_eq!(spans, ["policy"]);
}

#[test]
fn breakers_and_rejections_are_logged() {
    let (lines, _) = logged(async |rt: Sim| {
        let breaker =
            CircuitBreaker::builder(&rt).window(1).open_for(ms(100)).probes(1).build().unwrap();
        let policy = Policy::builder(&rt).breaker(&breaker).build().unwrap();
        policy.run(async |_| Err::<(), _>("down")).await.unwrap_err();
        policy.run(async |_| Ok::<_, &str>(())).await.unwrap_err();
        rt.sleep(ms(100)).await;
        policy.run(async |_| Ok::<_, &str>(())).await.unwrap();

        let full = ConcurrencyLimiter::new(&rt, 1).unwrap().max_waiting(0);
        let _permit = full.try_acquire().unwrap();
        let policy = Policy::builder(&rt).concurrency_limit(&full).build().unwrap();
        policy.run(async |_| Ok::<_, &str>(())).await.unwrap_err();
    });
    let expected = [
        "WARN [policy] a circuit breaker opened open_for=100ms",
        "DEBUG [policy] a limiter or circuit breaker rejected a call",
        "INFO [policy] a circuit breaker is half-open",
        "INFO [policy] a circuit breaker closed",
        "DEBUG [policy] a limiter or circuit breaker rejected a call",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn a_streak_of_abandoned_attempts_is_logged_once() {
    // Each round has concurrent calls that take this long, and whose callers cancel after 500 ms.
    let hang = (1, 9_000);
    for (rounds, abandoned, warnings) in [
        (vec![hang; 12], 12, 1),
        (vec![(20, 9_000)], 20, 0), // A shutdown.
        ([[hang, hang, hang, hang, (1, 10)]; 2].concat(), 8, 0),
        ([[hang, hang, hang, hang, hang, (1, 10)]; 2].concat(), 10, 2),
    ] {
        let (lines, _) = logged(async |rt: Sim| {
            let list = Endpoints::in_order(["secret", "other"]).timeout(ms(1_000));
            let endpoints = list.build(&rt).unwrap();
            let policy = Policy::builder(&rt).build().unwrap();
            for &(calls, millis) in &rounds {
                let respond = async |_, _| {
                    rt.sleep(ms(millis)).await;
                    Ok::<_, &str>(())
                };
                let calls = join_all((0..calls).map(|_| endpoints.run(&policy, respond)));
                select(pin!(calls), pin!(rt.sleep(ms(500)))).await;
            }
            let (registry, stats) = (Registry::new(), endpoints.stats());
            assert_eq!(stats.endpoints[0].failures, 0);
            registry.watch("llm", move || stats.clone()).unwrap();
            let metric = r#"mtaio_endpoint_abandoned_total{endpoint="0",name="llm"}"#;
            assert!(registry.render().contains(&format!("{metric} {abandoned}\n")));
        });
        let warned: Vec<_> = lines.iter().filter(|line| line.starts_with("WARN")).collect();
        assert_eq!(warned.len(), warnings, "{lines:#?}");
        assert!(warned.iter().all(|line| line.ends_with("attempt timeout endpoint=\"0\"")));
    }
}

#[test]
fn a_hedge_that_lost_is_not_abandoned() {
    let (lines, _) = logged(async |rt: Sim| {
        let endpoints = Endpoints::in_order([60, 9_000]).build(&rt).unwrap();
        let policy = Policy::builder(&rt).hedge(Hedge::after(ms(50)).unwrap()).build().unwrap();
        for _ in 0..6 {
            let call = endpoints.run(&policy, async |millis, _| {
                rt.sleep(ms(*millis)).await;
                Ok::<_, &str>(())
            });
            call.await.unwrap();
        }
        let loser = &endpoints.stats().endpoints[1];
        assert_eq!((loser.attempts, loser.abandoned), (6, 0));
    });
    assert!(!lines.iter().any(|line| line.starts_with("WARN")), "{lines:#?}");
}

#[test]
fn failovers_and_pauses_name_the_endpoint() {
    let (lines, _) = logged(async |rt: Sim| {
        let rate = RateLimiter::new(&rt, Rate::per_second(10).unwrap(), 10).unwrap();
        let endpoints = Endpoints::in_order(["secret 429", "secret hang", "secret up"])
            .configure(move |key, endpoint| match *key {
                "secret 429" => Ok(endpoint.name("main").rate_limit(&rate)),
                _ => Ok(endpoint),
            })
            .build(&rt)
            .unwrap();
        let retry = Retry::builder().only_retryable().build().unwrap();
        let policy = Policy::builder(&rt).retry(retry).timeout(ms(50)).build().unwrap();
        let call = endpoints.run(&policy, async |key, _| match *key {
            "secret 429" => Err(RetryAfter::new(ms(2_000), "status 429")),
            "secret hang" => std::future::pending().await,
            _ => Ok(()),
        });
        call.await.unwrap();
        let refuse = async |_, _| Err::<(), _>(RetryAfter::new(ms(0), "refused"));
        endpoints.run_once_with(&policy, |_| true, refuse).await.unwrap_err();
        let window = WindowLimiter::new(&rt, Window::Fixed(ms(1_000)), 1).unwrap();
        window.pause_until(rt.now() + ms(3_000));
    });
    let count = |text: &str| lines.iter().filter(|line| line.contains(text)).count();
    for (text, expected) in [
        ("an endpoint was paused endpoint=\"main\" paused_for=2s", 1),
        ("a limiter was paused paused_for=2s", 1),
        ("a limiter was paused paused_for=3s", 1),
        ("will be retried endpoint=\"main\" attempt=1", 1),
        ("will be retried endpoint=\"1\" attempt=2", 1),
        ("will be retried endpoint=\"1\" attempt=1", 1),
        ("secret", 0),
    ] {
        assert_eq!(count(text), expected, "{text} in {lines:#?}");
    }
}

#[test]
fn an_ejection_and_a_recovery_are_each_logged_once_with_the_endpoint() {
    let (lines, _) = logged(async |rt: Sim| {
        let defaults = BreakerSettings::default();
        let breaker = BreakerSettings { window: 1, open_for: ms(100), probes: 1, ..defaults };
        let endpoints = Endpoints::in_order(["main", "spare"]).breaker(breaker).build(&rt).unwrap();
        let policy = Policy::builder(&rt).build().unwrap();
        let down = async |_, _| Err::<(), _>(io::Error::from(io::ErrorKind::ConnectionRefused));
        let up = async |_, _| Ok::<_, io::Error>(());
        endpoints.run(&policy, down).await.unwrap_err();
        endpoints.run(&policy, up).await.unwrap();
        rt.sleep(ms(100)).await;
        endpoints.run(&policy, up).await.unwrap();
    });
    let expected = [
        "WARN [policy] an endpoint was ejected endpoint=\"0\" ejected_for=100ms",
        "INFO [policy] an endpoint recovered endpoint=\"0\"",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn restarts_and_shutdowns_are_logged() {
    let (lines, _) = logged(async |rt: Sim| {
        let stop = CancellationToken::new();
        let once = Restart::new().backoff(Backoff::constant(ms(5))).give_up_after(1, ms(1_000));
        let tasks = Supervisor::new(&rt, &stop).restart(once).unwrap();
        tasks.try_spawn("re\"fresh", async || Err::<(), _>("no route"));
        stop.cancelled().await;
        tasks.shutdown(ms(10)).await.unwrap_err();

        let tasks = Supervisor::new(&rt, &CancellationToken::new());
        tasks.try_spawn_once("server", std::future::pending::<Result<(), &str>>());
        rt.sleep(ms(1)).await;
        tasks.try_spawn_once("consumer", async { Ok::<(), &str>(()) });
        rt.sleep(ms(1)).await;
        tasks.shutdown(ms(10)).await.unwrap_err();

        let executor = TaskExecutor::new(&rt);
        executor.spawn(std::future::pending::<()>()).detach();
        drop(executor.shutdown(Drain::now()).await);
    });
    let task = "task=\"re\\\"fresh\" reason=\"it failed: no route\"";
    let expected = [
        format!("WARN [] a task exited and will be restarted {task} delay=5ms"),
        format!("ERROR [] a task exited and will not be restarted, so the service is stopping {task}"),
        "ERROR [] a task exited and will not be restarted, so the service is stopping task=\"consumer\" reason=\"it returned\"".into(),
        "WARN [] shutdown timed out with tasks still running tasks=\"server\" limit=10ms".into(),
        "INFO [] an executor is shutting down live=1".into(),
        "INFO [] an executor has shut down finished=0 cancelled=1".into(),
    ];
    assert_eq!(lines, expected);
}

#[test]
fn a_failure_during_shutdown_is_logged() {
    let (lines, _) = logged(async |rt: Sim| {
        let stop = CancellationToken::new();
        let tasks = Supervisor::new(&rt, &stop);
        for (name, result) in [("server", Err("the drain timed out")), ("consumer", Ok(()))] {
            let stop = stop.clone();
            tasks.try_spawn_once(name, async move {
                stop.cancelled().await;
                result
            });
        }
        rt.sleep(ms(1)).await;
        tasks.shutdown(ms(10)).await.unwrap_err();
    });
    let fields = "task=\"server\" reason=\"it failed: the drain timed out\"";
    assert_eq!(lines, [format!("WARN [] a task failed during shutdown {fields}")]);
}

#[test]
fn the_resources_of_a_scope_are_logged() {
    let (lines, _) = logged(async |rt: Sim| {
        let scope = ResourceScope::new(&rt);
        drop(scope.defer("files", async || ()));
        drop(scope.add_with("so\"cket", (), async |()| Err("no route")));
        scope.close().await.unwrap_err();
    });
    let failed = "WARN [] a resource failed to close resource=\"so\\\"cket\" error=\"";
    assert!(lines[0].starts_with(failed) && lines[0].contains("no route"), "{lines:?}");
    assert_eq!(lines[1..], ["DEBUG [] a resource was closed resource=\"files\""]);
}

#[test]
fn a_task_that_ends_early_is_logged_once() {
    let (lines, _) = logged(async |rt: Sim| {
        let scope = ResourceScope::new(&rt);
        scope.add_task("feed", async |_| Err("wrong password"));
        scope.serve_until(std::future::pending(), Duration::from_secs(1)).await;
        scope.close().await.unwrap_err();
    });
    let message = "a task ended before it was told to stop, so the service is stopping";
    assert_eq!(lines, [format!("ERROR [] {message} resource=\"feed\" error=\"wrong password\"")]);
}

#[test]
fn a_close_error_is_logged_with_its_root_cause() {
    let (lines, _) = logged(async |rt: Sim| {
        let scope = ResourceScope::new(&rt);
        let flush = async |()| Err(anyhow::anyhow!("disk full").context("can't flush"));
        drop(scope.add_with("file", (), flush));
        scope.close().await.unwrap_err();
    });
    assert!(lines[0].ends_with("error=\"can't flush: disk full\""), "{lines:?}");
}

#[test]
fn a_retried_error_is_logged_with_its_root_cause() {
    let (lines, _) = logged(async |rt: Sim| {
        let bill = async |attempt: Attempt| match attempt.number() {
            1 => Err(anyhow::anyhow!("connection reset").context("can't bill")),
            _ => Ok(()),
        };
        let retry = Retry::constant(ms(10)).any_error().log_errors().build().unwrap();
        retry.run(&rt, bill).await.unwrap();

        let policy = Policy::builder(&rt).retry(retry).build().unwrap();
        policy.run(bill).await.unwrap();
    });
    assert_eq!(lines.len(), 2, "{lines:?}");
    for line in lines {
        assert!(line.contains("error=\"can't bill: connection reset\""), "{line}");
    }
}

#[test]
fn shared_and_failed_loads_are_logged() {
    let (lines, _) = logged(async |rt: Sim| {
        let cache = TtlCache::<u32, u32>::new(&rt, 10).unwrap();
        let load = || async {
            rt.sleep(ms(10)).await;
            Ok::<_, String>(1)
        };
        let both = futures::join!(cache.get_or_load(&1, load), cache.get_or_load(&1, load));
        assert!(both.0.is_ok() && both.1.is_ok());
        let failing = async || Err::<u32, _>(String::from("down"));
        cache.get_or_load(&2, failing).await.unwrap_err();
    });
    let expected = [
        "DEBUG [] a caller shared the load of another one waited=10ms",
        "DEBUG [] a load failed error.type=\"alloc::string::String\"",
    ];
    assert_eq!(lines, expected);
}

struct Bomb;

impl fmt::Display for Bomb {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        panic!("on purpose")
    }
}

#[test]
fn a_panic_while_an_error_is_logged_changes_nothing() {
    logged(async |rt: Sim| {
        let retry = Retry::constant(Duration::ZERO)
            .max_attempts(2)
            .any_error()
            .log_errors()
            .build()
            .unwrap();
        let result = retry.run(&rt, async |_| Err::<(), _>(Bomb)).await;
        assert_eq!(result.map_err(|error| error.attempts), Err(2));
    });
}

/// A broker that is down from the first to the third second, and from the fifth to the seventh.
struct Broker(Sim);

#[derive(Debug)]
struct Down;

impl fmt::Display for Down {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("it is down")
    }
}

impl std::error::Error for Down {}

impl Retryable for Down {
    fn is_retryable(&self) -> bool {
        true
    }
}

impl Broker {
    async fn call(&self) -> Result<u64, Down> {
        self.0.sleep(ms(50)).await;
        match self.0.now().as_nanos() / 1_000_000_000 {
            1..3 | 5..7 => Err(Down),
            second => Ok(second),
        }
    }
}

impl Source for Broker {
    type Item = u64;
    type Receipt = ();
    type Error = Down;

    async fn take(&self) -> Result<Option<(u64, ())>, Down> {
        Ok(Some((self.call().await?, ())).filter(|(second, ())| *second < 9))
    }

    async fn settle(&self, (): &(), _: &Outcome) -> Result<(), Down> {
        self.call().await.map(drop)
    }
}

#[test]
fn an_outage_of_a_source_is_logged_once() {
    let (lines, _) = logged(async |rt: Sim| {
        let own = rt.clone();
        let work = async move |_: u64| {
            own.sleep(ms(300)).await;
            Ok::<_, String>(())
        };
        let work = pipeline::<String>().map_async(Parallel::unordered(8), work).build().unwrap();
        let report = work.serve(&rt, &Broker(rt.clone())).await;
        assert_eq!((report.finished, report.lost), (report.taken, 0));
    });
    let outages = lines.iter().filter(|line| line.starts_with("WARN [] a source failed to"));
    assert_eq!((outages.count(), lines.len()), (2, 2), "{lines:#?}");
}

/// Between two outages nothing is published, so its calls don't return.
struct Idle(Sim);

impl Source for Idle {
    type Item = u64;
    type Receipt = ();
    type Error = Down;

    async fn take(&self) -> Result<Option<(u64, ())>, Down> {
        match self.0.now().as_nanos() / 1_000_000_000 {
            0..3 | 3_600..3_605 => Err(Down),
            3..3_600 => {
                self.0.sleep_until(Instant::from_nanos(3_600_000_000_000)).await;
                Err(Down)
            }
            _ => Ok(None),
        }
    }

    async fn settle(&self, (): &(), _: &Outcome) -> Result<(), Down> {
        Ok(())
    }
}

#[test]
fn a_later_outage_of_an_idle_source_is_logged_too() {
    let (lines, _) = logged(async |rt: Sim| {
        let work = pipeline::<String>().map(|item: u64| item).build().unwrap();
        assert_eq!(work.serve(&rt, &Idle(rt.clone())).await.taken, 0);
    });
    let outages = lines.iter().filter(|line| line.starts_with("WARN [] a source failed to take"));
    assert_eq!((outages.count(), lines.len()), (2, 2), "{lines:#?}");
}
