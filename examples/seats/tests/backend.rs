//! The backend keeps responding while its store fails, tested in the simulator.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "these are tests")]

use std::time::Duration;

use mtaio::{EventEmitter, Runtime, RuntimeExt, TaskExecutor};
use mtaio_sim::{Explore, Sim};
use seats::{Backend, Condition, Store};

fn simulated<F: Future<Output = ()>>(scenario: impl Fn(Sim, Store, Backend) -> F) {
    Sim::explore(Explore::new().seeds(0..50), |rt| {
        let store = Store::new(&rt);
        let backend = Backend::new(&rt, &store, &EventEmitter::new());
        scenario(rt, store, backend.unwrap())
    });
}

#[test]
fn every_call_is_answered_although_the_store_fails() {
    simulated(async |rt, _, backend| {
        let known = Store::tailnums().map(|(tailnum, seats)| (tailnum, Some(seats)));
        let questions: Vec<_> = known.chain([("N404", None)]).cycle().take(60).collect();
        let asked = backend.clone();
        let ask = async move |(tailnum, seats): (&'static str, Option<u32>)| {
            assert_eq!(asked.seats(tailnum).await.unwrap(), seats);
        };
        let begun = rt.now();
        let executor = TaskExecutor::new(&rt).limit(4).unwrap();
        executor
            .map(questions, ask)
            .values()
            .await
            .expect("every lookup should return the correct seats");
        // Every ninth call to the store hangs.
        assert!((rt.now() - begun).as_millis() >= 50, "the store never failed");
        let stats = backend.stats();
        assert!(stats.loads >= 9 && stats.hits >= 30, "{stats:?}");
    });
}

#[test]
fn a_change_is_visible_immediately() {
    simulated(async |_, _, backend| {
        assert_eq!(backend.seats("N10156").await.unwrap(), Some(55));
        assert_eq!(backend.change("N10156", 60).await, Ok(Some(60)));
        assert_eq!(backend.seats("N10156").await.unwrap(), Some(60));
        assert_eq!(backend.change("N404", 60).await, Ok(None));
    });
}

#[test]
fn an_expired_answer_is_returned_while_the_store_is_down() {
    simulated(async |rt, store, backend| {
        assert_eq!(backend.seats("N10156").await.unwrap(), Some(55));
        store.set_condition(Condition::Down);
        store.set_without_event("N10156", 60);
        for _ in 0..5 {
            rt.sleep(Backend::TTL).await;
            assert_eq!(backend.seats("N10156").await.unwrap(), Some(55));
        }
        assert!(
            backend.seats("N102UW").await.is_err(),
            "an uncached key should fail during the outage"
        );
        store.set_condition(Condition::Usual);
        rt.sleep(Backend::TTL * 10).await;
        assert_eq!(backend.seats("N10156").await.unwrap(), Some(60));
    });
}

#[test]
fn unknown_aircraft_take_no_room_from_stale_results() {
    simulated(async |_, _, backend| {
        assert_eq!(backend.seats("N10156").await.unwrap(), Some(55));
        for number in 0..10 {
            assert_eq!(backend.seats(&format!("X{number}")).await.unwrap(), None);
        }
        assert_eq!(backend.stats().len, 1);
    });
}

#[test]
fn a_cached_answer_needs_no_permit() {
    simulated(async |rt, store, backend| {
        assert_eq!(backend.seats("N10156").await.unwrap(), Some(55));
        store.set_condition(Condition::Slow);
        let loads = (0..40).map(|number| {
            let backend = backend.clone();
            rt.spawn(async move { backend.seats(&format!("N{number}")).await.is_ok() })
        });
        let loads: Vec<_> = loads.collect();
        rt.sleep(Duration::from_millis(10)).await;
        let begun = rt.now();
        assert_eq!(backend.seats("N10156").await.unwrap(), Some(55));
        assert_eq!(rt.now(), begun);
        let mut refused = 0;
        for load in loads {
            refused += u32::from(!load.await.unwrap());
        }
        assert!(refused > 0, "some loads should be rejected for lack of permits");
    });
}
