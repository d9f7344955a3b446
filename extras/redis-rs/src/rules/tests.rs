use super::*;
use crate::primaries::Primary;

const TIMEOUT: u64 = 2_000;

fn at(millis: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(millis)
}

/// Records a call on the current connection that began and ended at these times.
fn call(rules: &mut Rules, outcome: Outcome, began: u64, ended: u64) -> Tasks {
    let timeout = Duration::from_millis(TIMEOUT);
    let call = Call { generation: rules.generation(), began: at(began), timeout, outcome };
    rules.record_call(&call, at(ended))
}

fn reply(rules: &mut Rules, now: u64) -> Tasks {
    call(rules, Outcome::Reply, now, now)
}

fn time_out(rules: &mut Rules, now: u64) -> Tasks {
    call(rules, Outcome::Silence, now - TIMEOUT, now)
}

/// Lets three calls time out together, and returns which of them start an attempt.
fn time_out_thrice(rules: &mut Rules, now: u64) -> [bool; 3] {
    [(); 3].map(|()| time_out(rules, now).reconnect)
}

/// Each primary is `ENDPOINT`, or `ENDPOINT@IP`.
fn listing(primaries: &[&str]) -> Listing {
    let parse = |text: &&str| match text.split_once('@') {
        Some((endpoint, ip)) => Primary { endpoint: endpoint.into(), ip: Some(ip.into()) },
        None => Primary { endpoint: (*text).into(), ip: None },
    };
    primaries.iter().map(parse).collect()
}

fn list(rules: &mut Rules, primaries: &[&str]) -> Change {
    rules.record_listing(rules.generation(), listing(primaries))
}

fn cluster(primaries: &[&str]) -> Rules {
    let mut rules = Rules::new(true);
    assert!(rules.claim_check(at(0)));
    assert_eq!(list(&mut rules, primaries), Change::None);
    rules
}

#[test]
fn the_third_consecutive_unanswered_call_starts_an_attempt() {
    let mut rules = Rules::new(false);
    for now in [2_000, 4_000] {
        assert!(!time_out(&mut rules, now).reconnect);
    }
    assert!(!reply(&mut rules, 5_000).reconnect);

    assert_eq!(time_out_thrice(&mut rules, 6_000), [false, false, true]);
    assert_eq!(rules.shards_to_reach(), None);
}

#[test]
fn dropped_calls_start_an_attempt_only_after_a_whole_timeout() {
    let mut rules = Rules::new(false);
    for began in (0..1_900).step_by(100) {
        assert!(!call(&mut rules, Outcome::Silence, began, began + 100).reconnect);
    }
    assert!(call(&mut rules, Outcome::Silence, 1_900, 2_000).reconnect);
}

#[test]
fn attempts_never_overlap_and_wait_a_second_however_they_end() {
    for ending in [Ending::Replaced, Ending::Failed("no route".into()), Ending::Abandoned] {
        let mut rules = Rules::new(false);
        assert!(call(&mut rules, Outcome::Replica, 0, 0).reconnect);
        assert!(!call(&mut rules, Outcome::Replica, 5_000, 5_000).reconnect);

        rules.end_attempt(ending, at(6_000));
        assert!(!call(&mut rules, Outcome::Replica, 6_999, 6_999).reconnect);
        assert!(call(&mut rules, Outcome::Replica, 7_000, 7_000).reconnect);
    }
}

#[test]
fn a_failed_attempt_restarts_the_count_and_is_reported_until_a_reply() {
    let mut rules = Rules::new(false);
    time_out_thrice(&mut rules, 2_000);
    rules.end_attempt(Ending::Failed("no route".into()), at(3_000));

    assert_eq!(time_out_thrice(&mut rules, 6_000), [false, false, true]);
    assert_eq!(rules.failure().as_deref(), Some("no route"));
    assert!(!reply(&mut rules, 6_500).reconnect);
    assert_eq!(rules.failure(), None);
}

#[test]
fn calls_and_checks_of_a_replaced_connection_are_ignored() {
    let mut rules = cluster(&["a", "b"]);
    let generation = rules.generation();
    assert!(rules.record_lost_primary(generation, at(0)));
    rules.end_attempt(Ending::Replaced, at(0));
    assert_eq!(list(&mut rules, &["c", "b"]), Change::None, "it should start with a new list");

    let call =
        Call { generation, began: at(0), timeout: Duration::ZERO, outcome: Outcome::Replica };
    assert!(!rules.record_call(&call, at(5_000)).reconnect);
    assert_eq!(rules.record_listing(generation, listing(&["a", "b"])), Change::None);
    assert!(!rules.record_lost_primary(generation, at(5_000)));
    assert_eq!(list(&mut rules, &["c", "b"]), Change::None);
}

#[test]
fn a_new_connection_must_reach_all_shards_only_while_the_old_one_serves_some() {
    for (last_reply, shards) in [(9_000, Some(3)), (7_000, None)] {
        let mut rules = cluster(&["a", "b", "c"]);
        assert!(!reply(&mut rules, last_reply).reconnect);
        assert_eq!(time_out_thrice(&mut rules, 10_000), [false, false, true]);
        assert_eq!(rules.shards_to_reach(), shards);
    }

    let mut rules = cluster(&["a", "b", "c"]);
    assert!(rules.record_lost_primary(rules.generation(), at(0)));
    assert_eq!(rules.shards_to_reach(), Some(3));
}

#[test]
fn only_an_unanswered_call_to_a_cluster_starts_a_check_and_at_most_every_two_seconds() {
    assert!(!time_out(&mut Rules::new(false), 5_000).check);

    let mut rules = cluster(&["a", "b"]);
    assert!(!reply(&mut rules, 4_000).check);
    let checks = [5_000, 6_999, 7_000].map(|now| time_out(&mut rules, now).check);
    assert_eq!(checks, [true, false, true]);
}

#[test]
fn any_call_starts_a_check_until_the_primaries_are_known() {
    let mut rules = Rules::new(true);
    let checks = [0, 1_999, 2_000].map(|now| reply(&mut rules, now).check);
    assert_eq!(checks, [true, false, true]);
}

#[test]
fn a_listing_tells_a_primary_that_has_left_from_one_that_has_moved() {
    for (later, change) in [
        (&["a@1", "b@2"][..], Change::None),
        (&["a@1", "b@2", "c@3"], Change::None),
        (&["a@1", "b@3"], Change::Moved { shards: 2 }),
        (&["a@1", "c@2"], Change::Left),
        (&["a@3"], Change::Left),
    ] {
        assert_eq!(list(&mut cluster(&["a@1", "b@2"]), later), change, "{later:?}");
    }
}

#[test]
fn a_primary_that_was_added_later_is_missed_too() {
    let mut rules = cluster(&["a"]);
    assert_eq!(list(&mut rules, &["a", "b"]), Change::None);
    assert_eq!(list(&mut rules, &["a"]), Change::Left);
}

/// Otherwise, each check would start an attempt that must reach the dead shard.
#[test]
fn a_dead_connection_is_replaced_although_a_lost_primary_cannot_be_followed() {
    let mut rules = cluster(&["a", "b"]);
    assert!(rules.record_lost_primary(rules.generation(), at(10_000)));
    rules.end_attempt(Ending::Failed("a shard is down".into()), at(10_000));

    for (now, reconnects) in [(10_000, false), (12_000, false), (13_999, true)] {
        let tasks = time_out(&mut rules, now);
        assert_eq!((tasks.check, tasks.reconnect), (false, reconnects), "at {now} ms");
    }
    assert_eq!(rules.shards_to_reach(), None);
    assert!(time_out(&mut rules, 14_000).check);
}
