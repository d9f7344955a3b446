//! A policy whose settings file changes.

use std::path::Path;

use mtaio::GiveUp;
use mtaio_test::TempDir;
use tokio::time::sleep;

use super::{ms, rt, timed};
use crate::support::sweeps::assert_survives_callers;
use crate::support::{Fault, SECOND, Service, finish};

recipe!("examples/recipes/settings_detached.rs", settings_file, fetch_price);

const SUPPLIER: Service = Service("supplier");

thread_local!(static FOLDER: TempDir = TempDir::new());

fn settings_file() -> io::Result<PathBuf> {
    let path = FOLDER.with(|folder| folder.join("service.json"));
    edit(&path, r#"{ "timeout": "800ms", "retry": { "max_attempts": 4 } }"#);
    Ok(path)
}

fn edit(path: &Path, section: &str) {
    fs::write(path, format!(r#"{{ "policies": {{ "prices": {section} }} }}"#)).unwrap();
}

async fn fetch_price() -> anyhow::Result<u32> {
    SUPPLIER.call(0).await.map(|()| 4)
}

#[tokio::test(start_paused = true)]
async fn the_settings_of_the_file_apply() {
    SUPPLIER.inject(Fault::Hang, 1..=3);
    let (result, took) = timed(main()).await;
    result.unwrap();
    assert!((ms(2_400)..4 * SECOND).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn permanent_errors_are_not_retried_and_leave_the_breaker_closed() {
    let policy = prices(&rt(), settings_file().unwrap()).unwrap();
    SUPPLIER.inject(Fault::Reject, 1..=50);
    for _ in 0..50 {
        let result = finish(policy.run(|_| fetch_price())).await.flatten_err();
        assert!(result.unwrap_err().is::<GiveUp>());
    }
    assert_eq!(policy.run(|_| fetch_price()).await.unwrap(), 4);
    assert_eq!(SUPPLIER.called().len(), 51);
}

#[tokio::test(start_paused = true)]
async fn a_requested_delay_is_honored() {
    SUPPLIER.inject(Fault::Throttle(5 * SECOND), 1..=1);
    let (result, took) = timed(main()).await;
    result.unwrap();
    assert!(took >= 5 * SECOND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn edits_apply_even_after_the_file_was_invalid_or_missing() {
    let path = settings_file().unwrap();
    let policy = prices(&rt(), path.clone()).unwrap();
    SUPPLIER.start_incident(Fault::Hang);
    let timeout_after_a_check = async || {
        sleep(6 * SECOND).await;
        timed(policy.run_once(|_| fetch_price())).await.1
    };

    edit(&path, r#"{ "timeout": "2s" }"#);
    assert_eq!(timeout_after_a_check().await, 2 * SECOND);
    edit(&path, r#"{ "timeout": "soon" }"#);
    assert_eq!(timeout_after_a_check().await, 2 * SECOND);
    edit(&path, r#"{ "timeout": "3s" }"#);
    assert_eq!(timeout_after_a_check().await, 3 * SECOND);
    fs::remove_file(&path).unwrap();
    assert_eq!(timeout_after_a_check().await, 3 * SECOND);
    edit(&path, r#"{ "timeout": "4s" }"#);
    assert_eq!(timeout_after_a_check().await, 4 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let policy = prices(&rt(), settings_file().unwrap()).unwrap();
    assert_survives_callers(SUPPLIER, 10 * SECOND, async |_| policy.run(|_| fetch_price()).await)
        .await;
}
