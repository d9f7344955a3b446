//! Two regions with an adaptive limit each.

use std::cell::Cell;
use std::sync::Arc;

use futures::future::join_all;
use mtaio::policy::PolicyError;
use mtaio_sim::Sim;
use tokio::time::sleep;

use super::rt;
use crate::support::callers::impatient;
use crate::support::regions::simulate;
use crate::support::sweeps::assert_survives_bad_items;
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/failover_overload.rs");

const EU: Service = Service("eu.example");
const US: Service = Service("us.example");

impl Client {
    /// The same client as the page's other programs build.
    fn without_limits(rt: &impl Runtime) -> anyhow::Result<Self> {
        let regions = Endpoints::in_order([EU.0, US.0]).build(rt)?;
        let retry = Retry::builder().unless_permanent().build()?;
        let policy = Policy::builder(rt).retry(retry).timeout(SECOND).build()?;
        Ok(Self { regions, policy })
    }

    /// The recipe, with another `start` and `timeout`.
    fn tuned(rt: &impl Runtime, start: u32, timeout: Duration) -> anyhow::Result<Self> {
        let regions = Endpoints::in_order([EU.0, US.0]).configure(move |_, region| {
            let limit = AdaptiveConcurrency::new(region.runtime(), Adaptation::new().start(start))?;
            Ok(region.concurrency_limit(&limit.max_wait(SECOND / 2)?))
        });
        let regions = regions.max_wait(SECOND / 5).timeout(timeout).build(rt)?;
        Ok(Self { regions, ..client(rt)? })
    }

    async fn get(&self, id: u32) -> Result<(), PolicyError<anyhow::Error>> {
        self.regions.run(&self.policy, async |host, _| Service(*host).call(id.into()).await).await
    }

    /// Returns how many of 2,000 concurrent calls of 900 ms succeed. The regions could serve all.
    async fn burst(&self) -> usize {
        for region in [EU, US] {
            region.set_capacity(Capacity { concurrency: 2_000, latency: SECOND * 9 / 10 });
        }
        let results = finish(join_all((0..2_000).map(|id| self.get(id)))).await;
        results.iter().filter(|result| result.is_ok()).count()
    }
}

fn after_a_slowdown(seed: u64, load: f64, client: fn(&Sim) -> anyhow::Result<Client>) -> [f64; 6] {
    simulate(seed, async |rt, regions| {
        let client = Arc::new(client(&rt).unwrap());
        let call = || {
            let client = Arc::clone(&client);
            let regions = regions.clone();
            let attempt = async move |host: Arc<&'static str>, _| regions.call(&host).await;
            async move { client.regions.run(&client.policy, attempt).await.is_ok() }
        };
        regions.after_a_slowdown(load, call).await
    })
}

#[test]
fn calls_succeed_again_within_ten_seconds_after_both_regions_were_slow() {
    for (seed, load) in [(0, 0.65), (1, 0.8)] {
        let shares = after_a_slowdown(seed, load, client);
        assert!(shares.iter().all(|share| *share >= 0.9), "at a load of {load}: {shares:?}");
    }
}

#[test]
fn without_the_limits_no_call_succeeds_again() {
    assert_eq!(after_a_slowdown(0, 0.65, Client::without_limits), [0.0; 6]);
}

/// Fifty instances with `start(1)` take turns. The shares begin 70 s after the slowdown.
fn fleet_after_a_slowdown(timeout: Duration) -> [f64; 6] {
    simulate(0, async |rt, regions| {
        let fleet = [(); 50].map(|()| Arc::new(Client::tuned(&rt, 1, timeout).unwrap()));
        let turn = Cell::new(0);
        let call = || {
            let client = Arc::clone(&fleet[turn.replace(turn.get() + 1) % fleet.len()]);
            let regions = regions.clone();
            let attempt = async move |host: Arc<&'static str>, _| regions.call(&host).await;
            async move { client.regions.run(&client.policy, attempt).await.is_ok() }
        };
        regions.shares_from(120, 0.65, call).await
    })
}

#[test]
fn fifty_instances_at_a_limit_of_1_recover_only_with_a_longer_timeout() {
    assert_eq!(fleet_after_a_slowdown(SECOND), [0.0; 6]);

    let shares = fleet_after_a_slowdown(2 * SECOND);
    assert!(shares.iter().all(|share| *share >= 0.9), "{shares:?}");
}

#[tokio::test(start_paused = true)]
async fn the_limits_reject_most_of_a_sudden_burst_of_slow_calls() {
    assert_eq!(Client::without_limits(&rt()).unwrap().burst().await, 2_000);

    let served = client(&rt()).unwrap().burst().await;
    assert!((40..1_000).contains(&served), "{served} calls were served");
}

#[tokio::test(start_paused = true)]
async fn a_higher_start_admits_the_burst() {
    assert_eq!(Client::tuned(&rt(), 1_000, SECOND).unwrap().burst().await, 2_000);
}

#[tokio::test(start_paused = true)]
async fn impatient_callers_are_served_during_each_outage_and_traffic_returns_after_it() {
    let client = client(&rt()).unwrap();
    for fault in [Fault::Fail, Fault::Hang, Fault::Throttle(30 * SECOND), Fault::Delay(MINUTE)] {
        EU.start_incident(fault);
        impatient(MINUTE, async |_| client.get(0).await).await.assert_served(..);

        EU.recover();
        sleep(2 * MINUTE).await;
        let before = EU.succeeded().len();
        impatient(MINUTE, async |_| client.get(0).await).await.assert_served(..);
        assert_eq!(EU.succeeded().len(), before + 60, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_fail_in_both_regions_harm_no_others() {
    let client = client(&rt()).unwrap();
    US.poison(Fault::Fail, 1_000..1_005);
    assert_survives_bad_items(EU, async |id| client.get(id).await).await;
}
