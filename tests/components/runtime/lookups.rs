//! The error of a `dial` whose lookup fails.

use std::fs::File;
use std::time::Duration;

use mtaio::{Network, RuntimeExt};
use mtaio_test::process::rerun_with_few_descriptors;

const EMFILE: i32 = 24;

async fn dial_without_descriptors(rt: impl Network) -> Option<i32> {
    // The runtime may need descriptors to start its reactor.
    rt.sleep(Duration::from_millis(1)).await;

    let _files = Vec::from_iter((0..64).map_while(|_| File::open("/dev/null").ok()));
    rt.dial("localhost", 0).await.err()?.raw_os_error()
}

#[test]
fn a_lookup_does_not_hide_that_descriptors_have_run_out() {
    if rerun_with_few_descriptors("a_lookup_does_not_hide_that_descriptors_have_run_out") {
        return;
    }

    let on_tokio = mtaio_tokio::block_on(dial_without_descriptors);
    assert_eq!(on_tokio.expect("the runtime should start"), Some(EMFILE));
    let on_smol = mtaio_smol::block_on(dial_without_descriptors);
    assert_eq!(on_smol.expect("the runtime should start"), Some(EMFILE));
}
