//! Components that several tests share, according to "Runtimes".

use mtaio::limit::{Rate, RateLimiter};
use mtaio_tokio::CurrentTokio;
use tokio::time::{Instant, sleep};

use crate::support::MINUTE;

#[test]
fn a_test_with_a_paused_clock_makes_the_next_test_wait_for_a_shared_limiter() {
    let limiter = RateLimiter::new(&CurrentTokio, Rate::per_second(100).unwrap(), 10).unwrap();
    let test = || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap()
    };

    test().block_on(async {
        sleep(10 * MINUTE).await;
        limiter.acquire().await.unwrap();
    });

    let waited = test().block_on(async {
        let start = Instant::now();
        for _ in 0..11 {
            limiter.acquire().await.unwrap();
        }
        start.elapsed()
    });

    // The second clock starts later by the real time that has passed.
    assert!(waited > 5 * MINUTE, "{waited:?}");
}
