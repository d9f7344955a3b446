//! A periodic task under a supervisor, which is shut down after an hour.

use crate::support::{Fault, Service, finish};

recipe!("docs/components/supervision.md#usage", fetch_prices);

const SUPPLIER: Service = Service("supplier");

async fn fetch_prices() -> anyhow::Result<()> {
    SUPPLIER.call(0).await
}

#[tokio::test(start_paused = true)]
async fn refreshes_continue_after_one_hangs() {
    SUPPLIER.inject(Fault::Hang, 3..=3);
    finish(main()).await.unwrap();
    assert_eq!(SUPPLIER.succeeded().len(), 59);
}

mod mtaio_tokio {
    pub(super) use mtaio_tokio::Tokio;

    pub(super) fn shutdown_signal() -> std::io::Result<impl Future<Output = ()>> {
        Ok(tokio::time::sleep(60 * crate::support::MINUTE))
    }
}
