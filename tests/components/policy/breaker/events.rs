//! The events of a circuit breaker.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use mtaio::policy::{BreakerSettings, BreakerState, CircuitBreaker, PolicyEvent};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::in_virtual_time;

use crate::policy::breaker::{SECOND, SMALL, builder, call, ms, open};

in_virtual_time!(seeds = 10; a_listener_receives_every_state_change);

type Heard = Arc<Mutex<Vec<PolicyEvent>>>;

fn listened<R: Runtime>(rt: &R, config: BreakerSettings) -> (CircuitBreaker, Heard) {
    let heard = Heard::default();
    let builder = builder(rt, config).listener({
        let heard = Arc::clone(&heard);
        move |event: &PolicyEvent| heard.lock().unwrap_or_else(PoisonError::into_inner).push(*event)
    });
    (builder.build().expect("valid settings"), heard)
}

fn take(heard: &Heard) -> Vec<PolicyEvent> {
    std::mem::take(&mut *heard.lock().unwrap_or_else(PoisonError::into_inner))
}

async fn a_listener_receives_every_state_change<R: Runtime>(rt: R) {
    use PolicyEvent::{Closed, HalfOpen, Limited, Opened};

    let (breaker, heard) = listened(&rt, BreakerSettings { open_for: ms(20), ..SMALL });
    assert!(call(&breaker, true));
    assert_eq!(take(&heard), []);
    open(&breaker);
    let opened = Opened { open_for: Some(ms(20)) };
    assert_eq!(take(&heard), [opened]);
    breaker.force_open();
    assert!(!call(&breaker, true));
    assert_eq!(take(&heard), [Opened { open_for: None }, Limited]);
    breaker.reset();
    open(&breaker);
    rt.sleep(ms(20)).await;
    assert!(call(&breaker, false));
    rt.sleep(ms(20)).await;
    assert!(call(&breaker, true));
    assert_eq!(take(&heard), [Closed, opened, HalfOpen, opened, HalfOpen, Closed]);
    breaker.force_closed();
    assert_eq!(take(&heard), [Closed]);
}

/// The listener is called without a lock, so using the breaker from it doesn't deadlock.
#[test]
fn a_listener_may_reenter_and_panic() {
    Sim::run(0, |rt| async move {
        let own = Arc::new(OnceLock::<CircuitBreaker>::new());
        let builder = builder(&rt, SMALL).listener({
            let own = Arc::clone(&own);
            move |event: &PolicyEvent| {
                let breaker = own.get().unwrap();
                let state = breaker.stats().state;
                match event {
                    PolicyEvent::Opened { .. } => assert!(breaker.try_begin().is_err()),
                    PolicyEvent::HalfOpen => assert_eq!(state, BreakerState::HalfOpen),
                    PolicyEvent::Closed => drop(breaker.try_begin()),
                    _ => {}
                }
                panic!("on purpose, at {event:?}");
            }
        });
        let breaker = own.get_or_init(|| builder.build().unwrap());
        for _ in 0..3 {
            open(breaker);
            assert!(!call(breaker, true));
            rt.sleep(SECOND).await;
            assert!(call(breaker, true));
            breaker.reset();
        }
    });
}
