//! The conformance suite finds planted bugs in a store's basic rules, atomicity, handling of content, and features.

use mtaio_jobs::MemoryStore;
use mtaio_jobs::conformance::Suite;
use mtaio_sim::Explore;

use crate::support::faulty::{Bug, Planted};

#[derive(Clone, Copy)]
enum Part {
    Both,
    Rules,
    Random,
}

/// Returns the message of the first failure.
fn failure(bug: Bug, part: Part, seeds: u64) -> Option<String> {
    (0..seeds).find_map(|seed| {
        let run = Explore::new().run_seed(seed, async |rt| {
            let store = MemoryStore::new();
            let open = async || {
                store.crash();
                Planted::new(store.clone(), bug)
            };
            match part {
                Part::Both => Suite::new(&rt).check(open).await,
                Part::Random => Suite::new(&rt).check_random(open).await,
                Part::Rules => Suite::new(&rt).check_rules(open().await).await,
            }
        });
        run.err().map(|failure| failure.to_string())
    })
}

#[track_caller]
fn assert_found(part: Part, seeds: u64, bugs: &[(Bug, &str)]) {
    let mut missed = Vec::new();
    for (bug, expected) in bugs {
        let message = failure(*bug, part, seeds);
        if !message.as_ref().is_some_and(|message| message.contains(expected)) {
            missed.push(format!("{bug:?}: expected `{expected}` in {message:?}"));
        }
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

#[test]
fn a_wrapper_without_bugs_passes() {
    for (part, seeds) in [(Part::Rules, 3), (Part::Random, 10)] {
        assert_eq!(failure(Bug::None, part, mtaio_test::scaled(seeds)), None);
    }
}

#[test]
fn bugs_in_the_basic_rules_are_found() {
    for bug in [
        Bug::LosesJobs,
        Bug::TakesInReverse,
        Bug::ReusesFences,
        Bug::FinishesFailures,
        Bug::RenewsLostLeases,
    ] {
        assert!(failure(bug, Part::Both, 20).is_some(), "{bug:?}");
    }
}

#[test]
fn calls_that_are_not_atomic_are_found() {
    let bugs = [
        (Bug::ChecksIdThenPushes, "concurrent_pushes_store_an_id_once"),
        (Bug::ChecksLimitThenPushes, "concurrent_pushes_keep_the_limit"),
        (Bug::ReportsThenTakes, "a_release_and_a_take_are_one_step"),
        (Bug::CountsThenRemoves, "concurrent_retries_and_removals_count_once"),
    ];
    assert_found(Part::Rules, 5, &bugs);
    assert_found(Part::Rules, 20, &[(Bug::ChecksCapThenTakes, "whether the queue has a slot")]);
}

#[test]
fn unusual_content_is_checked() {
    let bugs = [
        (Bug::CutsIdsAtNul, "texts_may_contain_any_character"),
        (Bug::CutsErrorsAtNul, "texts_may_contain_any_character"),
        (Bug::WrapsHugeDelays, "delays_may_be_huge"),
        (Bug::CutsPayloads, "payloads_may_be_large"),
        (Bug::PushAllGoesOn, "push_all_stops_at_the_first_error"),
        (Bug::NeverWakes, "a_push_ends_a_wait"),
    ];
    assert_found(Part::Rules, 1, &bugs);
}

#[test]
fn the_rules_find_bugs_in_each_feature() {
    // Several scenarios notice most of these, and any of them may be the first.
    let any = ", expected ";
    let bugs = [
        (Bug::DropsAttributes, "attributes"),
        (Bug::DropsResults, "result"),
        (Bug::DropsProgress, "progress"),
        (Bug::SnoozesCostAttempts, any),
        (Bug::QuestionsRenew, "only_some_updates_renew_a_lease"),
        (Bug::HidesCancellations, "[Held], expected [Cancelled]"),
        (Bug::CancelsByRemoving, any),
        (Bug::IgnoresReplace, "`is_new`"),
        (Bug::IgnoresMaxPostponement, "postponement_is_limited"),
        (Bug::ListsOnePage, "list"),
        (Bug::AcceptsAnyCursor, "an_invalid_cursor_is_refused"),
        (Bug::SpinsWhilePaused, "a_pause_only_stops_takes"),
        (Bug::CutsGroupsAtNul, "group_names_may_contain_any_character"),
        (Bug::IgnoresPriorities, any),
        (Bug::IgnoresCaps, any),
        (Bug::IgnoresRates, "a_rate_allows_a_burst"),
        (Bug::IgnoresGroupLimits, "groups_have_limits"),
        (Bug::ServesGroupsInReverse, "the jobs that were taken"),
        (Bug::NeverPausesGroups, any),
        (Bug::DropsSteps, "step"),
        (Bug::ConfirmsLostSteps, "an_attempt_that_lost_its_job_stores_no_step"),
        (Bug::RestartKeepsSteps, "a_dead_job_keeps_its_steps"),
        (Bug::ReusesPushTimes, "a_later_job_with_the_same_id_starts_afresh"),
    ];
    assert_found(Part::Rules, 1, &bugs);
}

#[test]
fn the_model_finds_bugs_in_each_feature() {
    let bugs = [
        Bug::DropsResults,
        Bug::DropsProgress,
        Bug::HidesCancellations,
        Bug::IgnoresReplace,
        Bug::ListsOnePage,
        Bug::ForgetsPauseInCrash,
        Bug::IgnoresPriorities,
        Bug::IgnoresCaps,
        Bug::ServesGroupsInReverse,
        Bug::NeverPausesGroups,
        Bug::DropsSteps,
    ];
    assert_found(Part::Random, 100, &bugs.map(|bug| (bug, "The last calls")));
}

#[test]
fn the_rules_find_bugs_in_lifecycle_and_repair() {
    let bugs = [
        (Bug::ForgetsDelayReasons, "a_delayed_job_has_a_reason"),
        (Bug::HidesOverruledOutcomes, "overruled"),
        (Bug::SuccessorsLoseTheirPlace, "a_successor_passes_its_place_on"),
        (Bug::NeverCompensates, "compensat"),
        (Bug::HidesCompensation, "is_cancelled"),
        (Bug::HidesDisplacement, "`is_displaced` of an attempt"),
        (Bug::RemovesLiveJobsAsDead, "only_dead_jobs_are_removed_as_dead"),
        (Bug::IgnoresQuotas, "quotas_"),
        (Bug::ReadsApplyLimits, "reads_and_commands_apply_no_limits"),
        (Bug::RunsNowForAnyReason, "jobs_run_now_for_one_reason"),
        (Bug::NeverEndsSleeps, "is_woken"),
        (Bug::DropsHistory, "history"),
        (Bug::RemovesInAnyState, "RemoveIf"),
        (Bug::CancelsForAnyReason, "a_condition_selects_one_reason"),
    ];
    assert_found(Part::Rules, 1, &bugs);
}

#[test]
fn the_model_finds_bugs_in_lifecycle_and_repair() {
    let bugs = [
        Bug::ForgetsDelayReasons,
        Bug::HidesOverruledOutcomes,
        Bug::HidesCompensation,
        Bug::HidesDisplacement,
        Bug::RemovesLiveJobsAsDead,
        Bug::ReadsApplyLimits,
        Bug::RunsNowForAnyReason,
        Bug::NeverEndsSleeps,
        Bug::DropsHistory,
    ];
    assert_found(Part::Random, 300, &bugs.map(|bug| (bug, "The last calls")));
}
