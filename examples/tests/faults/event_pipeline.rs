use mtaio::time::Deadline;

use crate::support::{Fault, SECOND, Service, call, printed, simulate};

example!("event_pipeline");

const USERS: Service = Service("the user database");

/// Logins of users 1 to 6, with an invalid action after each.
fn incoming_actions() -> Vec<UserAction> {
    let user_ids = (1..=6).flat_map(|id| [Some(id), None]);
    user_ids.map(|user_id| UserAction { user_id, kind: "login" }).collect()
}

async fn enrich(action: (u32, &'static str)) -> anyhow::Result<ProcessedAction> {
    call(USERS, action.0).await?;
    _enrich(action).await
}

async fn only_affects_its_own_action(rt: impl Runtime, fault: Fault, error: &str) {
    USERS.inject(fault, 2..=2);
    USERS.inject(fault, 4..=5);
    run(rt).await.unwrap();

    assert_eq!(
        printed("audit log: login by "),
        [1, 3, 6].map(|id| format!("user{id}@example.com"))
    );
    let failures = printed("user_action failed: ");
    let count = |text| failures.iter().filter(|failure| failure.contains(text)).count();
    assert_eq!((count(error), count("user_id is missing")), (3, 6), "{failures:?}");
}

#[test]
fn a_failed_lookup_is_reported_and_later_actions_succeed() {
    simulate(|rt| only_affects_its_own_action(rt, Fault::Fail, "is down"));
}

#[test]
fn a_lookup_that_hangs_is_reported_and_later_actions_succeed() {
    simulate(|rt| only_affects_its_own_action(rt, Fault::Hang, "not done within"));
}

#[test]
fn each_action_that_misses_the_deadline_is_reported() {
    simulate(async |rt| {
        USERS.start_incident(Fault::Delay(3 * SECOND));
        Deadline::after(&rt, 2 * SECOND).attach(run(rt)).await.unwrap();
        assert_eq!(printed("user_action failed: ").len(), 12);
    });
}
