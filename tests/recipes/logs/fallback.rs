//! Logging the cause of a fallback.

use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_tokio::StrictTokio;

use crate::support::{Fault, Service};

recipe!("examples/recipes/tracing_fallback.rs");

const CARRIER: Service = Service("carrier");

async fn rate() -> anyhow::Result<u32> {
    CARRIER.call(0).await?;
    Ok(8)
}

#[tokio::test(start_paused = true)]
async fn each_fallback_logs_its_cause() {
    for (fault, cause) in [(Fault::Fail, "carrier is down"), (Fault::Hang, "deadline")] {
        let log = Recorder::new(|site| site.target().ends_with("fallback"));
        let _guard = set_subscriber(log.clone());
        let carrier = carrier(&StrictTokio).unwrap();

        CARRIER.start_incident(fault);
        assert_eq!(shipping(carrier.run(|_| rate())).await.unwrap(), 5);
        CARRIER.recover();
        assert_eq!(shipping(carrier.run(|_| rate())).await.unwrap(), 8);

        let events = log.events();
        assert_eq!(events.len(), 1);
        assert!(events[0].field("error").unwrap().contains(cause), "{events:?}");
    }
}

#[tokio::test]
async fn a_fallback_logs_nothing_by_itself() {
    let log = Recorder::all();
    let _guard = set_subscriber(log.clone());
    let policy = Policy::builder(&StrictTokio).build().unwrap();
    let fallback = Fallback::value(5);

    assert_eq!(fallback.run(policy.run(async |_| Err("down"))).await.unwrap(), 5);
    assert_eq!(log.fields(), [""; 0]);
}
