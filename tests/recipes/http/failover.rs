//! A client that prefers one of two regions.

use mtaio_test::callers::Callers;

use super::upstream::reqwest;
use crate::jobs::simulated::{sim, simulate, sleep};
use crate::support::sweeps::assert_overload_ends_at_a_light_load;
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service};

recipe!("examples/recipes/http_failover.rs");

const EU: Service = Service("https://eu.example/v1/users/1");
const US: Service = Service("https://us.example/v1/users/1");

/// Makes 50 requests, which must succeed, and returns how many calls the first region got.
async fn calls_to_eu(client: &Client) -> usize {
    let before = EU.called().len();
    for _ in 0..50 {
        assert_eq!(user(client).await.unwrap(), 200);
        sleep(SECOND).await;
    }
    EU.called().len() - before
}

#[test]
fn requests_avoid_a_region_during_each_outage_and_return_afterwards() {
    simulate(async || {
        let client = client(&sim()).unwrap();
        for fault in [Fault::Hang, Fault::Fail, Fault::Delay(MINUTE)] {
            EU.start_incident(fault);
            let calls = calls_to_eu(&client).await;
            assert!((1..25).contains(&calls), "{fault:?}: {calls} calls");

            EU.recover();
            sleep(10 * MINUTE).await;
            assert_eq!(calls_to_eu(&client).await, 50, "{fault:?}");
        }
        Ok(())
    });
}

#[test]
fn a_404_does_not_fail_over() {
    simulate(async || {
        EU.start_incident(Fault::Reject);
        assert_eq!(user(&client(&sim()).unwrap()).await.unwrap(), 404);
        assert!(US.called().is_empty());
        Ok(())
    });
}

#[test]
fn a_host_that_hangs_is_avoided_although_callers_leave_after_two_seconds() {
    simulate(async || {
        let client = client(&sim()).unwrap();
        let callers = Callers { every: SECOND, leave_after: 2 * SECOND, during: 2 * MINUTE };
        let call = async |_| user(&client).await;
        for _ in 0..2 {
            EU.start_incident(Fault::Hang);
            let tally = callers.run(&sim(), call).await.arrived(20 * SECOND..);
            assert!(tally.served >= 85, "only probes should be lost: {tally:?}");

            EU.recover();
            let before = EU.succeeded().len();
            callers.run(&sim(), call).await.assert_served(..);
            assert!(EU.succeeded().len() > before + 30, "traffic should return");
        }
        Ok(())
    });
}

#[test]
fn failovers_do_not_sustain_an_overload_of_both_regions() {
    simulate(async || {
        let client = client(&sim()).unwrap();
        let each = Capacity { concurrency: 1, latency: SECOND / 2 };
        EU.set_capacity(each);
        US.set_capacity(each);

        let both = Capacity { concurrency: 2, ..each };
        let call = async |_| user(&client).await.ok().filter(|status| *status == 200).ok_or(());
        assert_overload_ends_at_a_light_load(&sim(), both, call).await;
        Ok(())
    });
}

async fn post() -> Option<u16> {
    let request = Request::post("/users/1").body(Bytes::new()).unwrap();
    let response = client(&sim()).unwrap().send(request).await.ok()?;
    Some(response.status().as_u16())
}

#[test]
fn a_post_fails_over_if_connecting_fails_or_hangs() {
    simulate(async || {
        for fault in [Fault::Fail, Fault::Hang] {
            Service("eu.example").start_incident(fault);
            assert_eq!(post().await, Some(200), "{fault:?}");
        }
        assert_eq!((EU.called().len(), US.called().len()), (0, 2));
        Ok(())
    });
}

#[test]
fn a_post_whose_response_is_lost_takes_effect_once() {
    simulate(async || {
        EU.start_incident(Fault::LoseResponse);
        assert_eq!(post().await, None);
        assert_eq!((EU.succeeded().len(), US.called().len()), (1, 0));
        Ok(())
    });
}

#[test]
fn a_post_that_commits_after_its_timeout_takes_effect_once() {
    simulate(async || {
        EU.start_incident(Fault::CommitAfter(MINUTE));
        assert_eq!(post().await, None);
        sleep(MINUTE).await;
        assert_eq!((EU.succeeded().len(), US.called().len()), (1, 0));
        Ok(())
    });
}
