//! A named policy that logs its errors.

use mtaio::policy::{LogErrors, Policy, UnlessPermanent};
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_tokio::StrictTokio;

use crate::support::{Fault, Service};

const SUPPLIER: Service = Service("supplier");

async fn fetch_price() -> anyhow::Result<u32> {
    SUPPLIER.call(0).await?;
    Ok(4)
}

#[tokio::test(start_paused = true)]
async fn a_retry_names_the_dependency_and_its_error() {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    SUPPLIER.inject(Fault::Fail, 1..=1);
    let supplier = Policy::standard(&StrictTokio, LogErrors(UnlessPermanent));
    let supplier: Policy<anyhow::Error> = supplier.named("supplier").unwrap();
    supplier.run(|_attempt| fetch_price()).await.unwrap();

    let events = log.events();
    assert_eq!(events.len(), 1);
    assert_eq!(events[0].field("policy"), Some("\"supplier\""));
    assert_eq!(events[0].field("error"), Some("\"supplier is down\""));
}
