//! The program of "Failover": two regions, of which the first is preferred.

use futures::future::join_all;
use tokio::time::sleep;

use super::{rt, timed};
use crate::support::callers::{impatient, with_deadline};
use crate::support::sweeps::{assert_overload_ends_at_a_light_load, assert_survives_bad_items};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("docs/components/failover.md#usage", price);

const EU: Service = Service("eu.example");
const US: Service = Service("us.example");

async fn price(host: &'static str) -> anyhow::Result<u32> {
    Service(host).call(0).await?;
    Ok(if host == EU.0 { 1 } else { 42 })
}

/// Keeps the program's endpoints and policy for more than one call.
struct Client {
    regions: Endpoints<&'static str>,
    policy: Policy<anyhow::Error>,
}

impl Client {
    fn new(rt: &mtaio_tokio::Tokio) -> anyhow::Result<Self> {
        let regions = Endpoints::in_order(["eu.example", "us.example"]).build(rt)?;
        let retry = Retry::builder().unless_permanent().build()?;
        let policy = Policy::builder(rt).retry(retry).timeout(Duration::from_secs(1)).build()?;
        Ok(Self { regions, policy })
    }

    async fn price(&self) -> anyhow::Result<u32> {
        self.regions.run(&self.policy, async |host, _| price(&host).await).await.flatten_err()
    }
}

#[tokio::test(start_paused = true)]
async fn it_fails_over_without_a_backoff() {
    EU.start_incident(Fault::Fail);
    let (result, took) = timed(main()).await;
    result.unwrap();
    assert_eq!((US.succeeded().len(), took), (1, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn no_call_fails_during_an_outage_and_traffic_returns_after_it() {
    let client = Client::new(&rt()).unwrap();
    for fault in [Fault::Fail, Fault::Hang, Fault::Throttle(30 * SECOND), Fault::Delay(MINUTE)] {
        EU.start_incident(fault);
        for result in finish(join_all((0..50).map(|_| client.price()))).await {
            assert_eq!(result.unwrap(), 42, "{fault:?}");
        }
        let calls = EU.called().len();
        assert_eq!(finish(client.price()).await.unwrap(), 42);
        assert_eq!(EU.called().len(), calls, "{fault:?}: the region should be skipped");

        EU.recover();
        sleep(2 * MINUTE).await;
        assert_eq!(finish(client.price()).await.unwrap(), 1, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn bad_requests_neither_fail_over_nor_eject_a_region() {
    let client = Client::new(&rt()).unwrap();
    EU.inject(Fault::Reject, 1..=20);
    for _ in 0..20 {
        client.price().await.unwrap_err();
    }
    assert_eq!((client.price().await.unwrap(), US.called().len()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn it_recovers_as_soon_as_one_of_two_failed_regions_does() {
    let client = Client::new(&rt()).unwrap();
    EU.start_incident(Fault::Hang);
    US.start_incident(Fault::Fail);
    for _ in 0..20 {
        finish(client.price()).await.unwrap_err();
    }

    US.recover();
    assert_eq!(finish(client.price()).await.unwrap(), 42);
}

#[tokio::test(start_paused = true)]
async fn callers_that_wait_two_seconds_are_served_while_a_region_hangs() {
    let client = Client::new(&rt()).unwrap();
    US.start_incident(Fault::Delay(SECOND / 10));
    for deadline in [MINUTE, 2 * SECOND] {
        let price =
            async |_| with_deadline(deadline, client.price()).await.and_then(Result::ok).ok_or(());
        EU.start_incident(Fault::Hang);
        impatient(MINUTE, price).await.assert_served(..);

        EU.recover();
        sleep(2 * MINUTE).await;
        assert_eq!(client.price().await.unwrap(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_fail_in_both_regions_harm_no_others() {
    let client = Client::new(&rt()).unwrap();
    US.poison(Fault::Fail, 1_000..1_005);
    let get = async |id: u32| {
        client
            .regions
            .run(&client.policy, async |host, _| Service(*host).call(id.into()).await)
            .await
    };
    assert_survives_bad_items(EU, get).await;
}

#[tokio::test(start_paused = true)]
async fn failovers_do_not_sustain_an_overload_of_both_regions() {
    let client = Client::new(&rt()).unwrap();
    let each = Capacity { concurrency: 1, latency: SECOND / 5 };
    EU.set_capacity(each);
    US.set_capacity(each);
    let both = Capacity { concurrency: 2, ..each };
    assert_overload_ends_at_a_light_load(&rt(), both, async |_| client.price().await).await;
}
