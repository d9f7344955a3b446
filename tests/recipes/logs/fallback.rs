//! A fallback logs nothing.

use mtaio::policy::{Fallback, Policy};
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_tokio::StrictTokio;

#[tokio::test]
async fn a_fallback_logs_nothing_by_itself() {
    let log = Recorder::all();
    let _guard = set_subscriber(log.clone());
    let policy = Policy::builder(&StrictTokio).build().unwrap();
    let fallback = Fallback::value(5);

    assert_eq!(fallback.run(policy.run(async |_| Err("down"))).await.unwrap(), 5);
    assert_eq!(log.fields(), [""; 0]);
}
