//! A supplier that hangs for longer than its callers wait.

use mtaio_test::callers::Callers;

use super::{ms, rt};
use crate::support::sweeps::assert_survives_callers;
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/breaker_max_silence.rs", fetch_price);

const SUPPLIER: Service = Service("supplier");

async fn fetch_price() -> anyhow::Result<u32> {
    SUPPLIER.call(0).await.map(|()| 42)
}

#[tokio::test(start_paused = true)]
async fn a_patient_caller_gets_a_retry() {
    SUPPLIER.inject(Fault::Hang, 1..=1);
    finish(main()).await.unwrap();
    assert_eq!(SUPPLIER.called().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn most_callers_fail_fast_during_each_outage_and_all_are_served_after_it() {
    let rt = rt();
    let supplier = supplier(&rt).unwrap();
    let callers = Callers { every: ms(200), leave_after: 2 * SECOND, during: MINUTE };
    let call = async |_| price(&supplier).await;

    for fault in [Fault::Hang, Fault::Fail, Fault::Hang] {
        SUPPLIER.start_incident(fault);
        let tally = callers.run(&rt, call).await.arrived(25 * SECOND..);
        assert!(tally.failed > 5 * tally.left, "{fault:?}: {tally:?}");

        SUPPLIER.recover();
        callers.run(&rt, call).await.assert_served(5 * SECOND..);
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let supplier = supplier(&rt()).unwrap();
    assert_survives_callers(SUPPLIER, 10 * SECOND, async |_| price(&supplier).await).await;
}
