use std::time::Duration;

use futures_util::StreamExt;
use mtaio::event::EventStream;
use mtaio::executor::GatherError;
use mtaio::monitor::{Alert, AlertState};
use mtaio::queue::Overflow;
use mtaio::time::timeout;
use mtaio::{CancellationToken, ConfigError, JoinError, Runtime, RuntimeExt, Task, TaskExecutor};
use neutral_client::{Connect, CutOff, Directory, DirectoryConfig, DirectoryError};
use thiserror::Error;

use crate::backend::Backend;
use crate::page::{Page, PageError};
use crate::service::Service;
use crate::store::{Condition, Store};

/// The number of clients, the calls per client, and how many calls each client makes concurrently.
const CLIENTS: usize = 4;
const CALLS: usize = 50;
const CONCURRENT: usize = 16;

/// The timeout for anything that the test waits for.
const LONG: Duration = Duration::from_secs(20);

/// Why the self-test failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SelfTestError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// One of many concurrent calls failed.
    #[error(transparent)]
    OneOfMany(#[from] GatherError<DirectoryError>),
    /// A call failed.
    #[error(transparent)]
    Call(#[from] DirectoryError),
    /// An idle client had calls in flight.
    #[error(transparent)]
    CutOff(#[from] CutOff),
    /// A response was wrong.
    #[error("wrong seat count for {tailnum}: {answered:?}, expected {expected:?}")]
    Wrong {
        /// The aircraft.
        tailnum: &'static str,
        /// The correct number of seats.
        expected: Option<u32>,
        /// The number that the service returned.
        answered: Option<u32>,
    },
    /// The monitor did not raise or resolve an alert.
    #[error("no alert that the store is {0}")]
    NoAlert(&'static str),
    /// The metrics are wrong.
    #[error(transparent)]
    Page(#[from] PageError),
    /// A task of the self-test ended early.
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// Tests the running service through `connector`, then cancels `stop`.
///
/// Clients call the service, its store fails and recovers, and all responses, alerts and metrics
/// are checked. If `stop` is cancelled before the end, the test stops early and succeeds.
///
/// # Errors
///
/// [`SelfTestError`] for the first check that fails.
pub async fn self_test<R: Runtime, C: Connect + Clone>(
    rt: &R,
    service: &Service,
    connector: C,
    stop: &CancellationToken,
) -> Result<(), SelfTestError> {
    let alerts = service.emitter.of::<Alert>().stream(Overflow::DropOldest(16))?;
    let mut test = SelfTest { rt, service, connector, alerts };
    let Some(result) = stop.run_until_cancelled(test.run()).await else {
        println!("self-test stopped early");
        return Ok(());
    };
    result?;
    test.stop(stop).await
}

struct SelfTest<'a, R: Runtime, C: Connect> {
    rt: &'a R,
    service: &'a Service,
    connector: C,
    alerts: EventStream<Alert>,
}

impl<R: Runtime, C: Connect + Clone> SelfTest<'_, R, C> {
    async fn run(&mut self) -> Result<(), SelfTestError> {
        self.many_calls().await?;
        self.changes().await?;
        self.store_fails().await?;
        self.store_recovers().await?;
        self.metrics().await
    }

    /// Several clients call the service concurrently, and all responses are correct.
    async fn many_calls(&self) -> Result<(), SelfTestError> {
        let known = Store::tailnums().map(|(tailnum, seats)| (tailnum, Some(seats)));
        let calls: Vec<_> = known.chain([("N404", None)]).cycle().take(CALLS).collect();
        let config = DirectoryConfig::new().max_calls(4);
        let clients = (0..CLIENTS)
            .map(|_| Directory::with_config(self.rt, self.connector.clone(), config))
            .collect::<Result<Vec<_>, _>>()?;
        let all = clients.iter().flat_map(|client| {
            let call = |(tailnum, _): &(&'static str, _)| (client.clone(), *tailnum);
            calls.iter().map(call)
        });
        let all: Vec<_> = all.collect();
        let call = async |(client, tailnum): (Directory<C>, &str)| client.seats(tailnum).await;
        let executor = TaskExecutor::new(self.rt).limit(CLIENTS * CONCURRENT)?;
        let answers = executor.map(all, call).await?;
        for (answered, (tailnum, expected)) in answers.iter().zip(calls.iter().cycle()) {
            check(tailnum, *answered, *expected)?;
        }
        for client in clients {
            client.shutdown(LONG).await?;
        }
        println!("{} concurrent calls returned the correct seats", answers.len());
        Ok(())
    }

    /// A change is visible to all clients immediately. This makes two changes, so that no cached
    /// copy is old enough to have expired on its own.
    async fn changes(&self) -> Result<(), SelfTestError> {
        for seats in [60, 61] {
            let changed = self.client()?.set_seats("N10156", seats).await?;
            check("N10156", changed.then_some(seats), Some(seats))?;
            self.check_seats("N10156", seats).await?;
        }
        println!("changed seats are visible to all clients");
        Ok(())
    }

    /// While the store is down, the service returns stale results, and the monitor raises an alert.
    async fn store_fails(&mut self) -> Result<(), SelfTestError> {
        self.rt.sleep(Backend::TTL).await;
        self.service.store.set_condition(Condition::Down);
        self.service.store.set_without_event("N102UW", 183);
        for (tailnum, seats) in Store::tailnums().filter(|(tailnum, _)| *tailnum != "N10156") {
            self.check_seats(tailnum, seats).await?;
        }
        self.expect_alert(AlertState::Firing).await
    }

    async fn store_recovers(&mut self) -> Result<(), SelfTestError> {
        self.service.store.set_condition(Condition::Usual);
        // An open circuit breaker only probes the store when there are calls.
        let calls = self.keep_calling();
        self.expect_alert(AlertState::Resolved).await?;
        drop(calls);
        // The store still fails sometimes, and the service then returns the stale result.
        for _ in 0..5 {
            self.rt.sleep(Backend::TTL).await;
            if self.check_seats("N102UW", 183).await.is_ok() {
                break;
            }
        }
        self.check_seats("N102UW", 183).await
    }

    async fn metrics(&self) -> Result<(), SelfTestError> {
        let page = Page::fetch(&self.connector).await?;
        for (series, least) in [
            (
                "http_server_requests_total{method=\"GET\",route=\"/seats/{tailnum}\",status=\"200\"}",
                20.0,
            ),
            ("http_server_request_seconds_count{route=\"/seats/{tailnum}\"}", 20.0),
            ("mtaio_cache_hits_total{name=\"seats\"}", 1.0),
            ("mtaio_cache_loads_total{name=\"seats\"}", 9.0),
            ("mtaio_cache_removals_total{name=\"seats\"}", 1.0),
            ("mtaio_policy_retries_total{name=\"store\"}", 1.0),
            ("mtaio_breaker_opened_total{name=\"store\"}", 1.0),
            ("mtaio_breaker_state{name=\"store\",state=\"closed\"}", 1.0),
            ("mtaio_rate_limit_waiting{name=\"front\"}", 0.0),
            ("mtaio_concurrency_limit_in_use{name=\"store\"}", 0.0),
            ("mtaio_emitter_emitted_total{name=\"events\"}", 2.0),
        ] {
            page.has(series, least)?;
        }
        println!("metrics are complete");
        Ok(())
    }

    /// A call that is in flight when the service stops is still answered.
    async fn stop(&self, stop: &CancellationToken) -> Result<(), SelfTestError> {
        self.service.store.set_condition(Condition::Slow);
        let client = self.client()?;
        self.rt.sleep(Backend::TTL).await;
        let call = self.rt.spawn(async move { client.seats("N11106").await });
        while self.service.calls() == 0 && !call.is_finished() {
            self.rt.yield_now().await;
        }
        stop.cancel();
        check("N11106", call.await??, Some(55))?;
        println!("shutting down; the call in flight completed");
        Ok(())
    }

    async fn expect_alert(&mut self, state: AlertState) -> Result<(), SelfTestError> {
        let alert = timeout(self.rt, LONG, self.alerts.next()).await.ok().flatten();
        match alert {
            Some(alert) if alert.state == state && &*alert.name == "store_down" => Ok(()),
            _ => {
                let expected = if state == AlertState::Firing { "down" } else { "up" };
                Err(SelfTestError::NoAlert(expected))
            }
        }
    }

    /// Checks an aircraft with a new client, which has cached nothing.
    async fn check_seats(&self, tailnum: &'static str, seats: u32) -> Result<(), SelfTestError> {
        check(tailnum, self.client()?.seats(tailnum).await?, Some(seats))
    }

    /// Repeatedly calls the service for all aircraft until the task is dropped.
    fn keep_calling(&self) -> Task<()> {
        let (rt, connector) = (self.rt.clone(), self.connector.clone());
        self.rt.spawn(async move {
            loop {
                for (tailnum, _) in Store::tailnums() {
                    if let Ok(client) = Directory::new(&rt, connector.clone()) {
                        let _ = client.seats(tailnum).await;
                    }
                }
                rt.sleep(Duration::from_millis(50)).await;
            }
        })
    }

    fn client(&self) -> Result<Directory<C>, SelfTestError> {
        Ok(Directory::new(self.rt, self.connector.clone())?)
    }
}

fn check(
    tailnum: &'static str,
    answered: Option<u32>,
    expected: Option<u32>,
) -> Result<(), SelfTestError> {
    if answered == expected {
        return Ok(());
    }
    Err(SelfTestError::Wrong { tailnum, expected, answered })
}
