//! The tutorial's program for smol. It runs in real time, so no fault here waits.

use crate::support::{Fault, Service};

recipe!("examples/recipes/tutorial_smol.rs", fetch_price);

const SUPPLIER: Service = Service("supplier");

async fn fetch_price() -> anyhow::Result<u32> {
    SUPPLIER.call(0).await?;
    _fetch_price().await
}

#[test]
fn the_suppliers_error_reaches_main() {
    SUPPLIER.inject(Fault::Fail, 1..=1);
    let error = main().unwrap_err();
    assert_eq!(error.root_cause().to_string(), "supplier is down");
    main().unwrap();
}
