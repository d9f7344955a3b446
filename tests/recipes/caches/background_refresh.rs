//! Exchange rates that are refreshed before they expire.

use mtaio_tokio::StrictTokio;

use crate::support::callers::impatient;
use crate::support::sweeps::{assert_survives_bad_items, assert_survives_callers};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/cache_refresh.rs", fetch_rate);

const BANK: Service = Service("bank");

/// The rate is the number of the call.
async fn fetch_rate(currency: String) -> anyhow::Result<u32> {
    let number = BANK.called().len() + 1;
    BANK.call(currency.parse().unwrap_or(0)).await?;
    Ok(number.try_into()?)
}

#[test]
fn the_program_refreshes_every_48_seconds() {
    main().unwrap();
    assert_eq!(BANK.called().len(), 7);
}

#[tokio::test(start_paused = true)]
async fn no_caller_waits_if_refreshes_hang_fail_or_are_slow() {
    for fault in [Fault::Hang, Fault::Fail, Fault::Delay(4 * SECOND)] {
        let rates = Rates::new(&StrictTokio).unwrap();
        let first = rates.get("USD").await.unwrap() as usize;
        BANK.inject(fault, first + 1..=first + 1);
        BANK.inject(fault, first + 3..=first + 3);

        for second in 0..300 {
            StrictTokio.sleep(SECOND).await;
            let start = StrictTokio.now();
            finish(rates.get("USD")).await.unwrap();
            assert_eq!(StrictTokio.now(), start, "{fault:?}: no wait after {second} s");
        }
        assert!(rates.get("USD").await.unwrap() as usize > first + 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_outage_is_reported_and_ends() {
    let rates = Rates::new(&StrictTokio).unwrap();
    let mut rate = rates.get("USD").await.unwrap();
    for fault in [Fault::Hang, Fault::Fail, Fault::Hang] {
        BANK.start_incident(fault);
        for _ in 0..59 {
            StrictTokio.sleep(SECOND).await;
            assert_eq!(finish(rates.get("USD")).await.unwrap(), rate);
        }
        StrictTokio.sleep(2 * SECOND).await;
        assert!(finish(rates.get("USD")).await.is_err(), "an expired rate should not be served");

        BANK.recover();
        let renewed = finish(rates.get("USD")).await.unwrap();
        assert!(renewed > rate);
        rate = renewed;
    }
}

#[tokio::test(start_paused = true)]
async fn refreshes_that_hang_are_limited_and_then_make_room() {
    let rates = Rates::new(&StrictTokio).unwrap();
    let read_all = async || {
        for currency in 0..20 {
            finish(rates.get(&currency.to_string())).await.unwrap();
        }
        StrictTokio.sleep(6 * SECOND).await;
    };
    read_all().await;
    StrictTokio.sleep(43 * SECOND).await;

    BANK.start_incident(Fault::Hang);
    read_all().await;
    assert_eq!(BANK.called().len(), 20 + 8);

    BANK.recover();
    read_all().await;
    assert!(BANK.succeeded().len() >= 20 + 8);
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let rates = Rates::new(&StrictTokio).unwrap();
    assert_survives_callers(BANK, 5 * SECOND, async |id| rates.get(&id.to_string()).await).await;
}

#[tokio::test(start_paused = true)]
async fn items_that_always_fail_harm_no_others() {
    let rates = Rates::new(&StrictTokio).unwrap();
    assert_survives_bad_items(BANK, async |id| rates.get(&id.to_string()).await).await;
}

#[tokio::test(start_paused = true)]
async fn keys_that_always_hang_do_not_stop_the_refreshes_of_others() {
    let rates = Rates::new(&StrictTokio).unwrap();
    BANK.poison(Fault::Hang, 1..=5);
    rates.get("USD").await.unwrap();
    BANK.poison(Fault::Delay(3 * SECOND), [0]);

    let bad = impatient(5 * MINUTE, async |number| rates.get(&(1 + number % 5).to_string()).await);
    let good = impatient(5 * MINUTE, async |_| rates.get("USD").await);
    futures::join!(bad, good).1.assert_served(..);
}
