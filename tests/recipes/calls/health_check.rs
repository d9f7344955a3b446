//! A periodic task that ejects the hosts whose check fails.

use mtaio::policy::Policy;
use tokio::time::sleep;

use super::rt;
use crate::support::callers::impatient;
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/failover_health_check.rs", ping, serve);

const EU: Service = Service("eu.example");
const US: Service = Service("us.example");

async fn ping(host: &str) -> anyhow::Result<()> {
    let service = if host == EU.0 { EU } else { US };
    service.call(0).await
}

/// No real call fails here, so only the check can move them.
async fn serve(hosts: Endpoints<String>) -> anyhow::Result<()> {
    let policy = Policy::builder(&rt()).build()?;
    let host_after = async |delay| {
        sleep(delay).await;
        hosts.run(&policy, async |host, _| anyhow::Ok(host.to_string())).await.unwrap()
    };

    for fault in [Fault::Fail, Fault::Hang] {
        EU.start_incident(fault);
        assert_eq!(host_after(8 * SECOND).await, US.0);
        assert_eq!(host_after(5 * MINUTE).await, US.0);

        US.start_incident(fault);
        assert_eq!(host_after(MINUTE).await, EU.0, "a broken check should stop no calls");

        EU.recover();
        US.recover();
        assert_eq!(host_after(8 * SECOND).await, EU.0);
        assert!(hosts.stats().endpoints.iter().all(|host| host.is_available()));
    }

    // Callers leave a hung host before it can count as failed.
    EU.start_incident(Fault::Hang);
    let call = async |_| hosts.run(&policy, async |host, _| ping(&host).await).await;
    let visits = impatient(MINUTE, call).await;
    assert_eq!(visits.arrived(..SECOND).left, 1);
    visits.assert_served(8 * SECOND..);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn calls_avoid_a_host_while_its_check_fails_or_hangs() {
    finish(main()).await.unwrap();
}
