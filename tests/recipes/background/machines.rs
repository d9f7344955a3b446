//! A test run on a cloud machine, which exists from the moment that it is requested.

use tokio::time::sleep;

use crate::support::callers::{hedged, with_deadline};
use crate::support::sweeps::assert_survives_late_commits;
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!(
    "examples/recipes/shutdown_cancelled_request.rs",
    create_machine,
    delete_machine,
    run_tests,
);

const CREATE: Service = Service("create");
const DELETE: Service = Service("delete");
const TESTS: Service = Service("tests");

async fn create_machine() -> anyhow::Result<u64> {
    let machine = CREATE.called().len() as u64;
    CREATE.call(machine).await.map(|()| machine)
}

async fn delete_machine(machine: u64) -> anyhow::Result<()> {
    DELETE.call(machine).await
}

async fn run_tests(machine: u64) -> anyhow::Result<()> {
    TESTS.call(machine).await
}

#[tokio::test(start_paused = true)]
async fn the_machine_is_deleted_whenever_the_request_is_cancelled() {
    CREATE.start_incident(Fault::Delay(5 * MINUTE));
    TESTS.start_incident(Fault::Delay(MINUTE));
    DELETE.start_incident(Fault::Delay(30 * SECOND));

    // During the creation, the tests and the deletion.
    for patience in [SECOND, 5 * MINUTE + SECOND, 6 * MINUTE + SECOND] {
        let request = tokio::spawn(test_commit(Tokio::current().unwrap()));
        sleep(patience).await;
        request.abort();
        assert!(request.await.unwrap_err().is_cancelled());
        sleep(10 * MINUTE).await;
    }
    assert_eq!(CREATE.called(), [0, 1, 2]);
    assert_eq!(DELETE.succeeded(), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_that_hangs_or_fails_is_retried() {
    DELETE.inject(Fault::Hang, 1..=1);
    DELETE.inject(Fault::Fail, 3..=5);
    finish(main()).await.unwrap();

    TESTS.start_incident(Fault::Fail);
    assert_eq!(finish(main()).await.unwrap_err().to_string(), "tests is down");
    assert_eq!(DELETE.succeeded(), [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_creation_or_deletion_that_never_succeeds_is_an_error() {
    for service in [CREATE, DELETE] {
        for fault in [Fault::Hang, Fault::Reject] {
            service.start_incident(fault);
            finish(main()).await.unwrap_err();
            service.recover();
            finish(main()).await.unwrap();
        }
    }
    assert_eq!(DELETE.succeeded(), [1, 3, 5, 7]);
}

#[tokio::test(start_paused = true)]
async fn the_machine_is_deleted_if_its_tests_hang() {
    TESTS.hang_once();
    finish(main()).await.unwrap_err();
    assert_eq!(DELETE.succeeded(), [0]);
}

#[tokio::test(start_paused = true)]
async fn the_machine_is_deleted_after_a_deadline_in_any_phase_and_after_a_hedge() {
    for service in [CREATE, TESTS, DELETE] {
        service.start_incident(Fault::Delay(10 * SECOND));
    }
    for seconds in [5, 15, 25] {
        with_deadline(seconds * SECOND, main()).await;
    }
    hedged(25 * SECOND, main).await.unwrap();

    sleep(MINUTE).await;
    assert_eq!(DELETE.succeeded(), [0, 1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_is_created_after_its_caller_has_left_is_deleted() {
    let is_deleted = async |machine: u32| DELETE.succeeded().contains(&machine.into());
    assert_survives_late_commits(CREATE, async |_| main().await, is_deleted).await;
}
