//! The first program of "Tracing".

use mtaio_test::log::{Recorder, set_subscriber};

use crate::support::{Fault, Service, tracing_subscriber};

recipe!("examples/recipes/tracing_names.rs", fetch_price);

const SUPPLIER: Service = Service("supplier");

async fn fetch_price() -> anyhow::Result<u32> {
    SUPPLIER.call(0).await?;
    _fetch_price().await
}

#[tokio::test(start_paused = true)]
async fn a_retry_names_the_dependency_and_its_error() {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    SUPPLIER.inject(Fault::Fail, 1..=1);
    main().await.unwrap();

    let events = log.events();
    assert_eq!(events.len(), 1);
    assert_eq!(events[0].field("policy"), Some("\"supplier\""));
    assert_eq!(events[0].field("error"), Some("\"supplier is down\""));
}
