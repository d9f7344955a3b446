//! The database and the tests that `layered_cache` and `layered_redis` share.

use std::cell::Cell;

use futures::future::join;

use super::{assert_all_read, start};
use crate::support::{Caller, Fault, MILLISECOND, SECOND, Service, call, printed, simulate, sleep};

pub(super) const QUERIES: Service = Service("the database");
const UPDATES: Service = Service("the database's connection");

thread_local!(static NAME: Cell<&'static str> = const { Cell::new("Byron") });

/// Reads the name first, so that a slow response is outdated.
pub(super) async fn query_database(id: u32) -> anyhow::Result<Option<String>> {
    let name = NAME.get();
    call(QUERIES, id).await?;
    Ok(Some(name.to_owned()))
}

/// Commits first, so that faults affect only the response.
pub(super) async fn update_database(id: u32, name: &'static str) -> anyhow::Result<()> {
    NAME.set(name);
    call(UPDATES, id).await
}

#[test]
fn racing_renames_leave_the_name_that_is_in_the_database() {
    simulate(async |rt| {
        let instances @ [a, b] = &start(&rt).await;
        for (number, older, newer) in [(1, "King", "Lovelace"), (3, "Noel", "Milbanke")] {
            UPDATES.inject(Fault::Delay(2 * SECOND), number..=number);
            let overtaking = async {
                sleep(SECOND).await;
                b.rename_user(7, newer).await
            };
            let (first, second) = join(a.rename_user(7, older), overtaking).await;
            first.and(second).unwrap();
            assert_all_read(instances, newer).await;
        }
    });
}

#[test]
fn a_slow_query_does_not_cache_a_name_that_has_changed_meanwhile() {
    simulate(async |rt| {
        let instances @ [a, b] = &start(&rt).await;
        QUERIES.start_incident(Fault::Delay(2 * SECOND));
        for newer in ["Lovelace", "Milbanke"] {
            a.rename_user(7, "King").await.unwrap();
            sleep(SECOND).await;

            let during_the_query = async {
                sleep(SECOND).await;
                a.rename_user(7, newer).await
            };
            let (read, renamed) = join(b.show_user(7), during_the_query).await;
            read.and(renamed).unwrap();
            assert_all_read(instances, newer).await;
        }
    });
}

#[test]
fn a_rename_whose_response_is_lost_leaves_no_old_name() {
    simulate(async |rt| {
        let instances = start(&rt).await;
        UPDATES.start_incident(Fault::Fail);
        for name in ["King", "Lovelace"] {
            assert!(instances[0].rename_user(7, name).await.is_err());
            assert_all_read(&instances, name).await;
        }
    });
}

#[test]
fn reads_succeed_again_after_queries_have_failed_or_hung() {
    simulate(async |rt| {
        let instances @ [a, b] = &start(&rt).await;
        for (fault, name) in
            [(Fault::Fail, "King"), (Fault::Hang, "Noel"), (Fault::Hang, "Lovelace")]
        {
            QUERIES.start_incident(fault);
            a.rename_user(7, name).await.unwrap();
            sleep(SECOND).await;

            let (first, second) = join(b.show_user(7), b.show_user(7)).await;
            assert!(first.is_err() && second.is_err());

            QUERIES.recover();
            assert_all_read(instances, name).await;
        }
    });
}

#[test]
fn a_rename_whose_caller_leaves_finishes_and_leaves_no_old_name() {
    simulate(async |rt| {
        let instances = start(&rt).await;
        UPDATES.start_incident(Fault::Delay(3 * SECOND));
        let callers = [Caller::Leaves, Caller::HasDeadline, Caller::LeavesAtAwait(1)];
        for (caller, name) in callers.into_iter().zip(["King", "Noel", "Lovelace"]) {
            assert!(!caller.is_served(instances[0].rename_user(7, name)).await);
            sleep(4 * SECOND).await;
            assert_all_read(&instances, name).await;
        }
        assert_eq!(UPDATES.succeeded().len(), 3, "no update should be cut off");
    });
}

#[test]
fn an_update_that_hangs_is_logged_and_leaves_no_old_name() {
    simulate(async |rt| {
        let instances @ [a, _] = &start(&rt).await;
        UPDATES.start_incident(Fault::Hang);
        assert!(a.rename_user(7, "King").await.is_err());
        assert_all_read(instances, "King").await;

        assert!(!Caller::Leaves.is_served(a.rename_user(7, "Lovelace")).await);
        sleep(4 * SECOND).await;
        assert_all_read(instances, "Lovelace").await;
        assert_eq!(printed("renaming user 7: ").len(), 2);
    });
}

#[test]
fn a_shutdown_waits_for_a_rename_whose_caller_has_left() {
    simulate(async |rt| {
        let [a, b] = start(&rt).await;
        UPDATES.start_incident(Fault::Hang);
        assert!(!Caller::Leaves.is_served(a.rename_user(7, "Lovelace")).await);

        a.shutdown().await.unwrap();
        assert_all_read(&[b], "Lovelace").await;
    });
}

#[test]
fn readers_that_leave_are_served_again_after_queries_have_hung() {
    simulate(async |rt| {
        let [a, _] = start(&rt).await;
        for caller in Caller::IMPATIENT {
            a.rename_user(7, "King").await.unwrap();
            QUERIES.start_incident(Fault::Hang);
            let recover = || QUERIES.start_incident(Fault::Delay(300 * MILLISECOND));
            caller.assert_recovery(async || a.show_user(7).await, recover).await;
        }
    });
}
