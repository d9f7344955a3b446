//! A circuit breaker with a retry around it: the number of probes is limited, no probe is lost when a call
//! is dropped, and the breaker closes when the service is up again.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use mtaio::policy::{
    Attempt, BreakerBuilder, BreakerError, BreakerState, CircuitBreaker, GaveUp, PolicyEvent,
    Retry, RetryBudget,
};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{Census, WORKER, done_or_dropped, ms, survives};

const PROBES: u32 = 2;

fn builder(rt: &impl Runtime) -> BreakerBuilder {
    CircuitBreaker::builder(rt).window(4).min_calls(2).open_for(ms(1_000)).probes(PROBES)
}

#[test]
fn probes_are_bounded_and_never_lost() {
    survives(|rt| async move {
        let breaker = builder(&rt).build().unwrap();
        for _ in 0..2 {
            breaker.try_begin().unwrap().failure();
        }
        rt.sleep(ms(1_000)).await;
        let census = Census::default();
        let workers: Vec<_> = (0..5_u64)
            .map(|number| {
                let (inner, breaker, census) = (rt.clone(), breaker.clone(), census.clone());
                rt.spawn_named(WORKER, async move {
                    inner.sleep(ms(number % 3)).await;
                    let call = breaker.run(async {
                        let _alive =
                            (breaker.state() == BreakerState::HalfOpen).then(|| census.enter());
                        inner.yield_now().await;
                        inner.sleep(ms(2)).await;
                        Ok::<_, ()>(number)
                    });
                    // Some calls time out.
                    match timeout(&inner, ms(1 + number), call).await {
                        Ok(Ok(answer)) => assert_eq!(answer, number),
                        Ok(Err(error)) => assert!(error.is_open()),
                        Err(_) => {}
                    }
                })
            })
            .collect();
        for worker in workers {
            done_or_dropped(worker.await);
        }
        assert!(census.most() <= PROBES as usize, "{} probes", census.most());
        assert_eq!(census.now(), 0);
        // All probes are available, so successful calls close the breaker.
        while breaker.state() != BreakerState::Closed {
            breaker.try_begin().unwrap().success();
        }
        let stats = breaker.stats();
        assert_eq!((stats.opened, stats.failures), (1, 0));
    });
}

/// Checks the order of the events: open, half-open, then closed or open again.
#[derive(Default)]
struct Heard(Mutex<Vec<PolicyEvent>>);

impl Heard {
    fn check(&self) {
        let heard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut is_half_open = false;
        for event in heard.iter() {
            match event {
                PolicyEvent::HalfOpen => assert!(!is_half_open, "{heard:?}"),
                PolicyEvent::Closed => assert!(is_half_open, "{heard:?}"),
                PolicyEvent::Opened { .. } => {}
                other => panic!("{other:?}"),
            }
            is_half_open = *event == PolicyEvent::HalfOpen;
        }
    }
}

#[test]
fn a_breaker_closes_when_the_service_recovers() {
    survives(|rt| async move {
        let heard = Arc::new(Heard::default());
        let listener = Arc::clone(&heard);
        let builder = builder(&rt).open_for(ms(20)).listener(move |event: &PolicyEvent| {
            if !matches!(event, PolicyEvent::Limited) {
                listener.0.lock().unwrap_or_else(PoisonError::into_inner).push(*event);
            }
        });
        let breaker = builder.build().unwrap();
        let is_up = Arc::new(AtomicBool::new(false));
        let budget = RetryBudget::builder(2.0).build().unwrap();
        let workers: Vec<_> = (0..4_u64)
            .map(|number| {
                let (inner, breaker, is_up) = (rt.clone(), breaker.clone(), Arc::clone(&is_up));
                let budget = budget.clone();
                rt.spawn_named(WORKER, async move {
                    let retry = Retry::constant(ms(7)).max_attempts(4).any_error().budget(&budget);
                    let retry = retry.build().unwrap();
                    let begun = inner.now();
                    let answer = retry.run(&inner, async |_: Attempt| {
                        let call = async {
                            inner.sleep(ms(number)).await;
                            if is_up.load(Ordering::SeqCst) { Ok(number) } else { Err("down") }
                        };
                        breaker.run(call).await
                    });
                    match answer.await {
                        Ok(answer) => assert_eq!(answer, number),
                        Err(error) => {
                            assert_matches!(error.reason, GaveUp::Attempts | GaveUp::Budget);
                            assert!(error.attempts <= 4);
                            let waited = ms(7) * (error.attempts - 1);
                            assert!(error.elapsed >= waited, "{error}");
                            assert!(error.elapsed <= inner.now() - begun, "{error}");
                        }
                    }
                })
            })
            .collect();
        let rescuer = rt.spawn({
            let (rt, is_up) = (rt.clone(), Arc::clone(&is_up));
            async move {
                rt.sleep(ms(10)).await;
                is_up.store(true, Ordering::SeqCst);
            }
        });
        for worker in workers {
            done_or_dropped(worker.await);
        }
        rescuer.await.unwrap();
        let stats = budget.stats();
        assert!(stats.granted + stats.saved <= 8, "{stats:?}");
        heard.check();

        // From now on every call succeeds, so the breaker closes after at most two waits.
        let mut rounds = 0;
        while breaker.state() != BreakerState::Closed {
            match breaker.run(async { Ok::<_, ()>(()) }).await {
                Ok(()) => {}
                Err(BreakerError::Failed(())) => unreachable!("the call should succeed"),
                Err(_) => {
                    rounds += 1;
                    assert!(rounds <= 2, "the breaker is stuck: {:?}", breaker.stats());
                    rt.sleep(ms(20)).await;
                }
            }
        }
        heard.check();
    });
}
