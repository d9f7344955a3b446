//! An adaptive limit logs its dips, so that an operator can tell one from an outage.

use std::sync::{Arc, Mutex};

use futures::future::join_all;
use mtaio::RuntimeExt;
use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, AdaptiveConcurrencySettings, Limiter, Outcome,
};
use mtaio_sim::Sim;
use mtaio_test::log::set_subscriber;
use mtaio_test::ms;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::logged;

const STARTED: &str = "DEBUG [] an adaptive limit started a dip to measure its baseline";
const ENDED: &str = "DEBUG [] an adaptive limit ended its dip";

fn limiter(rt: &Sim) -> AdaptiveConcurrency {
    AdaptiveConcurrency::new(rt, Adaptation::new().range(1..=20)).unwrap()
}

/// Lets 40 callers make ten calls each.
async fn traffic(rt: &Sim, limiter: &AdaptiveConcurrency, millis: u64, outcome: Outcome) {
    let caller = async |_| {
        for _ in 0..10 {
            let permit = limiter.acquire_many(1).await.unwrap();
            rt.sleep(ms(millis)).await;
            limiter.complete(permit, outcome);
        }
    };
    join_all((0..40).map(caller)).await;
}

async fn slow_down(rt: &Sim, limiter: &AdaptiveConcurrency) {
    traffic(rt, limiter, 100, Outcome::Success).await;
    traffic(rt, limiter, 300, Outcome::Success).await;
}

fn dips<F: Future<Output = ()>>(scenario: impl FnOnce(Sim) -> F) -> Vec<String> {
    let (mut lines, _) = logged(scenario);
    lines.retain(|line| line.contains("an adaptive limit"));
    lines
}

#[test]
fn a_dip_with_two_halvings_is_logged_once_at_its_start_and_once_at_its_end() {
    let lines = dips(async |rt: Sim| slow_down(&rt, &limiter(&rt)).await);
    let expected = [
        format!("{STARTED} limit=10 baseline=100ms"),
        format!("{ENDED} limit=20 baseline=300ms reason=\"the calls have become slower\""),
    ];
    assert_eq!(lines, expected);
}

#[test]
fn an_outage_lowers_the_limit_without_a_dip() {
    let lines = dips(async |rt: Sim| {
        let limiter = limiter(&rt);
        traffic(&rt, &limiter, 100, Outcome::Success).await;
        traffic(&rt, &limiter, 100, Outcome::Overload).await;
        assert_eq!(limiter.limit(), 1);
    });
    assert_eq!(lines, [""; 0]);
}

#[test]
fn settings_that_restart_the_search_end_a_dip() {
    let lines = dips(async |rt: Sim| {
        let limiter = limiter(&rt);
        let reload = async {
            while limiter.limit() == 20 {
                rt.sleep(ms(10)).await;
            }
            let settings = AdaptiveConcurrencySettings { start: 15, ..Default::default() };
            limiter.apply(&settings).unwrap();
        };
        futures::join!(slow_down(&rt, &limiter), reload);
    });
    let ended = format!("{ENDED} limit=15 reason=\"new settings have restarted the search\"");
    assert_eq!(lines[1], ended);
}

/// Reads the limiter's stats at each dip, which takes both of its locks.
struct ReadsStats(AdaptiveConcurrency, Arc<Mutex<Vec<u32>>>);

impl<S: Subscriber> Layer<S> for ReadsStats {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if event.fields().any(|field| field.name() == "baseline") {
            self.1.lock().unwrap().push(self.0.stats().concurrency.limit);
        }
    }
}

#[test]
fn a_subscriber_can_use_the_limiter_that_logs() {
    Sim::run(0, async |rt| {
        let limiter = limiter(&rt);
        let limits = Arc::default();
        let layer = ReadsStats(limiter.clone(), Arc::clone(&limits));
        let _guard = set_subscriber(tracing_subscriber::registry().with(layer));

        slow_down(&rt, &limiter).await;
        assert_eq!(*limits.lock().unwrap(), [10, 20]);
    });
}
