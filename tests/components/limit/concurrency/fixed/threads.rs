//! Races between threads, which the simulator does not show.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use mtaio::limit::ConcurrencyLimiter;
use mtaio_smol::Smol;
use mtaio_test::{Wakes, block_on, ms, poll_with, watched};

const THREADS: usize = 6;
const ROUNDS: usize = 3_000;

/// Threads that acquire, wait, cancel, release and set the limit. A waiter that is never served hangs.
#[test]
fn threads_never_exceed_the_limit_and_all_are_served() {
    for most in [1, 5] {
        watched("threads", move || race(most));
    }
}

fn race(most: u32) {
    let limiter = ConcurrencyLimiter::new(&Smol::global(), most).expect("valid limit");
    let impatient = limiter.clone().max_wait(ms(1)).expect("valid duration");
    let out = AtomicU64::new(0);
    let used = |weight: u32, turns: usize| {
        let now = out.fetch_add(weight.into(), Ordering::SeqCst) + u64::from(weight);
        assert!(now <= most.into(), "{now} permits in use, limit {most}");
        (0..turns).for_each(|_| thread::yield_now());
        out.fetch_sub(weight.into(), Ordering::SeqCst);
    };
    let work = |thread: usize| {
        for round in 0..ROUNDS {
            // Most rounds don't yield, because each yield costs a time slice on a busy machine.
            let turns = if round % 11 == 0 { (round + thread) % 3 } else { 0 };
            let weight =
                1 + u32::try_from(round + thread).expect("the number should fit") % most.min(3);
            match (round * 7 + thread) % 8 {
                0 => {
                    if let Ok(permit) = limiter.try_acquire_many(weight) {
                        used(weight, turns);
                        drop(permit);
                    }
                }
                1 => {
                    // Cancels the wait, or releases the permit that was granted in the meantime.
                    let mut acquire = pin!(limiter.acquire_many(weight));
                    let polled = poll_with(acquire.as_mut(), &Wakes::new());
                    (0..turns).for_each(|_| thread::yield_now());
                    drop(polled);
                }
                2 => {
                    let permit = block_on(impatient.acquire());
                    if let Ok(permit) = permit {
                        used(1, turns);
                        drop(permit);
                    }
                }
                3 if most > 3 => {
                    let limit =
                        3 + u32::try_from(round).expect("the number should fit") % (most - 2);
                    limiter.set_limit(limit).expect("valid limit");
                }
                4 => {
                    let permit =
                        block_on(limiter.acquire_many_owned(weight)).expect("should be admitted");
                    used(weight, turns);
                    drop(permit);
                }
                _ => {
                    let permit =
                        block_on(limiter.acquire_many(weight)).expect("should be admitted");
                    used(weight, turns);
                    drop(permit);
                }
            }
        }
    };
    thread::scope(|scope| {
        for thread in 0..THREADS {
            let work = &work;
            scope.spawn(move || work(thread));
        }
    });
    assert_eq!((limiter.stats().in_use, limiter.stats().waiting), (0, 0));
    limiter.set_limit(most).expect("valid limit");
    drop(limiter.try_acquire_many(most).expect("should be admitted"));
}
