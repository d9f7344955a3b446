//! The alert on a loop that hangs.

use mtaio::monitor::Registry;
use tokio::time::sleep;

use super::printed::{NOTHING, alerts, monitor};
use crate::support::{Fault, MINUTE, Service};

recipe!("examples/recipes/monitor_stopped_loop.rs", send_outbox);

const OUTBOX: Service = Service("outbox");
const FIRING: &str = "[warning] relay_stopped firing";

async fn send_outbox() -> anyhow::Result<()> {
    OUTBOX.call(0).await
}

fn rounds(registry: &Registry) -> Counter {
    registry.counter("relay_rounds_total", "Rounds of the relay.").unwrap()
}

#[tokio::test(start_paused = true)]
async fn each_hang_raises_an_alert_until_it_ends_but_a_slow_round_does_not() {
    OUTBOX.inject(Fault::Delay(10 * MINUTE), 1..=1);
    OUTBOX.inject(Fault::Delay(10 * MINUTE), 60..=60);
    OUTBOX.inject(Fault::Delay(3 * MINUTE), 200..=200);
    let registry = Registry::new();
    tokio::spawn(relay(Tokio::current().unwrap(), rounds(&registry)));
    let _monitor = monitor(&registry, [relay_stops()]);

    for _incident in 0..2 {
        sleep(8 * MINUTE).await;
        assert_eq!(alerts(), [FIRING]);
        sleep(4 * MINUTE).await;
        assert_eq!(alerts(), [FIRING.replace("firing", "resolved")]);
    }
    sleep(10 * MINUTE).await;
    assert_eq!(alerts(), NOTHING);
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_raises_an_alert() {
    let registry = Registry::new();
    let rounds = rounds(&registry);
    let leases = registry.gauges("mtaio_lease_held", "1 for the leader.", ["name"]).unwrap();
    leases.with(["relay"]).set(0.0);
    leases.with(["other"]).set(1.0);
    let _monitor = monitor(&registry, [leader_stops()]);
    sleep(10 * MINUTE).await;
    assert_eq!(alerts(), NOTHING);

    OUTBOX.start_incident(Fault::Hang);
    leases.with(["relay"]).set(1.0);
    tokio::spawn(relay(Tokio::current().unwrap(), rounds));
    sleep(6 * MINUTE).await;
    assert_eq!(alerts(), [FIRING]);
}
