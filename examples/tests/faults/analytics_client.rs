#![allow(unreachable_pub, reason = "the example is a library")]

use std::assert_matches;
use std::cell::Cell;
use std::ops::Range;

use mtaio::time::Deadline;

use crate::support::{
    Caller, Fault, MINUTE, SECOND, Service, call, elapsed, printed, simulate, sleep,
};

example!("analytics_client");

const EVENTS: Service = Service("the events API");
const SETTINGS: Service = Service("the settings API");
const SESSIONS: Service = Service("the sessions API");

thread_local!(static IS_ENABLED: Cell<bool> = const { Cell::new(true) });

async fn post_events(events: Vec<String>) -> Result<(), ApiError> {
    match call(EVENTS, events.len() as u64).await {
        Ok(()) => _post_events(events).await,
        Err(error) if error.is::<mtaio::GiveUp>() => Err(ApiError::Status(401)),
        Err(error) => Err(io::Error::other(error).into()),
    }
}

async fn fetch_is_enabled() -> io::Result<bool> {
    call(SETTINGS, 0_u64).await.map_err(io::Error::other)?;
    Ok(IS_ENABLED.get())
}

async fn end_session() -> io::Result<()> {
    call(SESSIONS, 0_u64).await.map_err(io::Error::other)
}

fn track(client: &Client, ids: Range<u64>) {
    ids.for_each(|id| client.track(id, "click").unwrap());
}

#[track_caller]
fn assert_stored(ids: Range<u64>) {
    let stored = printed("the server stored ").join(", ");
    assert_eq!(stored, Vec::from_iter(ids.map(|id| format!("{id}:click"))).join(", "));
}

#[test]
fn no_event_is_lost_in_outages_or_while_the_key_is_expired() {
    simulate(async |rt| {
        let client = Client::new(&rt, 100).unwrap();
        let faults = [Fault::Fail, Fault::Hang, Fault::Reject].repeat(2);
        for (first, fault) in (0..).step_by(250).zip(faults) {
            EVENTS.start_incident(fault);
            track(&client.clone(), first..first + 250);
            sleep(2 * MINUTE).await;
            assert!(client.flush(SECOND).await.is_err(), "during {fault:?}");

            EVENTS.recover();
            client.flush(5 * MINUTE).await.unwrap();
            assert_stored(0..first + 250);
        }
        client.shutdown(SECOND).await.unwrap();
    });
}

#[test]
fn an_invalid_event_costs_no_other() {
    simulate(async |rt| {
        let client = Client::new(&rt, 2).unwrap();
        client.track(0, "").unwrap();
        track(&client, 1..6);

        let error = client.shutdown(SECOND).await.unwrap_err();
        assert_matches!(&error, Error::Unsent(text) if text.contains("422"));
        assert_stored(1..6);
        assert_eq!((client.lost_events(), SESSIONS.succeeded().len()), (1, 1));
    });
}

#[test]
fn a_full_client_drops_new_events_and_keeps_the_others() {
    simulate(async |rt| {
        let client = Client::new(&rt, 1_000).unwrap();
        EVENTS.start_incident(Fault::Fail);
        track(&client, 0..10_000);
        assert_matches!(client.track(10_000, "click"), Err(Error::Full));

        // The shutdown begins during a long backoff.
        sleep(5 * MINUTE).await;
        EVENTS.recover();
        client.shutdown(SECOND / 10).await.unwrap();
        assert_stored(0..10_000);
        assert_matches!(client.track(10_001, "click"), Err(Error::Closed));
        assert_eq!(client.lost_events(), 2);
    });
}

#[test]
fn a_shutdown_keeps_its_limit_whichever_request_hangs() {
    simulate(async |rt| {
        for (service, expected) in [(EVENTS, "not all items"), (SESSIONS, "still open")] {
            let client = Client::new(&rt, 100).unwrap();
            service.start_incident(Fault::Hang);
            track(&client, 0..1);

            let start = elapsed();
            let error = client.shutdown(5 * SECOND).await.unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
            assert_eq!(elapsed() - start, 5 * SECOND);
            service.recover();
        }
    });
}

#[test]
fn a_shutdown_gets_its_whole_limit_under_a_shorter_deadline() {
    simulate(async |rt| {
        EVENTS.start_incident(Fault::Delay(2 * SECOND));
        SESSIONS.start_incident(Fault::Delay(2 * SECOND));
        let client = Client::new(&rt, 100).unwrap();
        track(&client, 0..3);

        Deadline::after(&rt, SECOND).attach(client.shutdown(5 * SECOND)).await.unwrap();
        assert_stored(0..3);
    });
}

#[test]
fn events_are_sent_even_if_the_caller_of_the_shutdown_leaves() {
    simulate(async |rt| {
        EVENTS.start_incident(Fault::Delay(3 * SECOND));
        for (id, caller) in (0..).zip([Caller::LeavesAtAwait(1), Caller::HasDeadline]) {
            let client = Client::new(&rt, 100).unwrap();
            track(&client, id..id + 1);
            assert!(!caller.is_served(async { Ok(client.shutdown(LIMIT).await?) }).await);
            sleep(LIMIT).await;
        }
        assert_stored(0..2);
    });
}

#[test]
fn the_tasks_outlive_their_creators_deadline_and_stop_with_the_last_clone() {
    simulate(async |rt| {
        SETTINGS.start_incident(Fault::Delay(SECOND));
        EVENTS.start_incident(Fault::Delay(SECOND));
        let create = async { Client::new(&rt, 100).unwrap() };
        let client = Deadline::after(&rt, SECOND / 2).attach(create).await;
        let clone = client.clone();
        drop(client);
        sleep(2 * MINUTE + 30 * SECOND).await;
        assert_eq!(SETTINGS.succeeded().len(), 3);

        // The simulator also fails the test if a task is left.
        track(&clone, 0..3);
        drop(clone);
        sleep(10 * MINUTE).await;
        assert_eq!(SETTINGS.called().len(), 3);
        assert_stored(0..3);
    });
}

#[test]
fn the_settings_are_kept_during_an_outage_and_refreshed_afterwards() {
    simulate(async |rt| {
        let client = Client::new(&rt, 100).unwrap();
        for (id, fault) in [(0, Fault::Fail), (1, Fault::Hang)] {
            SETTINGS.start_incident(fault);
            IS_ENABLED.set(false);
            sleep(5 * MINUTE).await;
            track(&client, id..id + 1);

            SETTINGS.recover();
            sleep(2 * MINUTE).await;
            track(&client, 100..101);
            IS_ENABLED.set(true);
            sleep(2 * MINUTE).await;
        }
        client.shutdown(SECOND).await.unwrap();
        assert_stored(0..2);
        assert!(printed("keeping the last settings: ").len() >= 8);

        let polls = SETTINGS.called().len();
        sleep(5 * MINUTE).await;
        assert_eq!(SETTINGS.called().len(), polls, "the shutdown should stop the polling");
    });
}

#[test]
fn a_batch_size_of_zero_is_an_error() {
    simulate(async |rt| {
        let error = Client::new(&rt, 0).unwrap_err();
        assert_matches!(&error, Error::Settings(text) if text.contains("max_size"));
    });
}
