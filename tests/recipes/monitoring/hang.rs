//! The alert on a periodic task that hangs.

use tokio::time::sleep;

use super::printed::{NOTHING, alerts};
use crate::support::{Fault, MINUTE, Service, finish};

recipe!("docs/components/monitoring.md#alerting-on-a-call-that-hangs", refresh_prices);

const PRICES: Service = Service("prices");
const FIRING: &str = r#"[warning] hung{name="background",task="price refresh"} firing"#;

async fn refresh_prices() -> anyhow::Result<()> {
    PRICES.call(0).await
}

#[tokio::test(start_paused = true)]
async fn each_hang_raises_an_alert_until_it_ends() {
    PRICES.inject(Fault::Delay(15 * MINUTE), 1..=2);
    tokio::spawn(main());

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
async fn a_run_that_never_ends_raises_one_alert_and_does_not_hold_up_the_exit() {
    PRICES.start_incident(Fault::Hang);
    finish(main()).await.unwrap();
    assert_eq!(alerts(), [FIRING]);
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_printed_and_slow_runs_raise_no_alert() {
    PRICES.start_incident(Fault::Delay(9 * MINUTE));
    PRICES.inject(Fault::Fail, 1..=1);
    finish(main()).await.unwrap();
    assert_eq!(alerts(), ["price refresh"]);
}

mod mtaio_tokio {
    pub(super) use mtaio_tokio::Tokio;

    pub(super) fn shutdown_signal() -> std::io::Result<impl Future<Output = ()>> {
        Ok(tokio::time::sleep(35 * crate::support::MINUTE))
    }
}
