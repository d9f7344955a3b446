// Tests that an overload ends with its cause. The stand-in finishes the work of callers that have
// timed out, as a real backend does. It needs `anyhow`, `futures` and tokio's `test-util` feature.

use std::{io, sync::Mutex, time::Duration};

use futures::{FutureExt, future::join_all};
use mtaio::policy::{Always, Policy};
use tokio::time::{Instant, sleep, sleep_until, timeout};

#[tokio::test(start_paused = true)]
async fn an_overload_ends() -> anyhow::Result<()> {
    let rt = mtaio_tokio::Tokio::current()?;
    // Without `max_silence`, the test fails.
    let policy = Policy::standard(&rt, Always).max_silence(Duration::from_secs(10))?;

    let busy_until = Mutex::new(Instant::now());
    let query = |_attempt| {
        let mut end = busy_until.lock().unwrap();
        *end = Instant::now().max(*end) + Duration::from_millis(100);
        sleep_until(*end).map(io::Result::Ok)
    };
    let visit = async |arrival| {
        sleep(Duration::from_millis(arrival)).await;
        matches!(timeout(Duration::from_secs(2), policy.run(query)).await, Ok(Ok(())))
    };

    // Twice the capacity for a minute, and then two thirds of it.
    let arrivals = (0..60_000).step_by(50).chain((60_000..180_000).step_by(150));
    let served = join_all(arrivals.map(visit)).await;
    assert!(served.iter().rev().take(400).all(|ok| *ok), "the last minute should be healthy");
    Ok(())
}
