//! The alert on a periodic task that hangs.

use mtaio::CancellationToken;
use mtaio::monitor::Monitor;
use mtaio_tokio::StrictTokio;
use tokio::time::sleep;

use super::printed::{NOTHING, alerts, monitor};
use crate::support::{Fault, MINUTE, Service};

recipe!("examples/recipes/monitor_hung_call.rs");

const PRICES: Service = Service("prices");
const FIRING: &str = r#"[warning] hung{name="background",task="price refresh"} firing"#;

fn start() -> (Arc<Supervisor>, Monitor) {
    let tasks = Arc::new(Supervisor::new(&StrictTokio, &CancellationToken::new()));
    tasks.try_spawn_every("price refresh", MINUTE, || PRICES.call(0)).unwrap();

    let registry = Registry::new();
    let rule = hung_tasks(&registry, Arc::clone(&tasks)).unwrap();
    (tasks, monitor(&registry, [rule]))
}

#[tokio::test(start_paused = true)]
async fn each_hang_raises_an_alert_until_it_ends() {
    PRICES.inject(Fault::Delay(15 * MINUTE), 1..=2);
    let _service = start();

    for _incident in 0..2 {
        sleep(9 * MINUTE).await;
        assert_eq!(alerts(), NOTHING);
        sleep(2 * MINUTE).await;
        assert_eq!(alerts(), [FIRING]);
        sleep(5 * MINUTE).await;
        assert_eq!(alerts(), [FIRING.replace("firing", "resolved")]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_never_ends_raises_one_alert() {
    PRICES.start_incident(Fault::Hang);
    let _service = start();
    sleep(35 * MINUTE).await;
    assert_eq!(alerts(), [FIRING]);
}

#[tokio::test(start_paused = true)]
async fn neither_a_failure_nor_slow_runs_raise_an_alert() {
    PRICES.start_incident(Fault::Delay(9 * MINUTE));
    PRICES.inject(Fault::Fail, 1..=1);
    let _service = start();
    sleep(35 * MINUTE).await;
    assert_eq!(alerts(), NOTHING);
}
