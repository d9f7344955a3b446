// Tests that a service recovers from an outage of one dependency, even if the service's callers are
// cancelled during the outage. Copy `Outage`, and write a test for each dependency. It needs
// `anyhow`, `futures` and tokio's `test-util` feature.
//
// To check a fallback, such as a stale value, assert that the result of `assert_recovers` contains
// no `false`.
//
// Even a correct service can fail the drill, for these reasons:
//
// - The service reads `std::time::Instant` or `SystemTime`, which don't follow the paused clock.
//   Use `tokio::time::Instant`.
// - The service's timeout is a setting of the client that `Outage` replaces. Wrap `call` in the
//   same timeout.
// - The service exits in a long outage, so that your platform restarts it. In the test, run the
//   service in a loop.
// - Over five minutes pass between the service's calls to the dependency. Shorten the service's TTL
//   or period.

use std::sync::{Arc, Mutex};
use std::{future::pending, io, ops::Range, time::Duration};

use futures::future::join_all;
use mtaio::TtlCache;
use mtaio_tokio::Tokio;
use tokio::time::{Instant, sleep, timeout};

/// A stand-in that fails from minute 1, hangs from minute 10, and works again from minute 20.
#[derive(Clone)]
struct Outage {
    start: Instant,
    calls: Arc<Mutex<Vec<u64>>>,
}

impl Outage {
    fn new() -> Self {
        Self { start: Instant::now(), calls: Arc::default() }
    }

    async fn call(self) -> io::Result<()> {
        let minute = self.start.elapsed().as_secs() / 60;
        self.calls.lock().unwrap().push(minute);
        sleep(Duration::from_millis(20)).await;
        match minute {
            1..10 => Err(io::ErrorKind::ConnectionReset.into()),
            10..20 => pending().await,
            _ => Ok(()),
        }
    }

    /// Sends a request every second for an hour, and returns which were served within 2 s.
    async fn assert_recovers<T, E>(&self, request: impl AsyncFn(u64) -> Result<T, E>) -> Vec<bool> {
        let visit = async |second| {
            sleep(Duration::from_secs(second)).await;
            matches!(timeout(Duration::from_secs(2), request(second)).await, Ok(Ok(_)))
        };
        let served = join_all((0..3_600).map(visit)).await;
        let calls = self.calls.lock().unwrap();
        let was_called = |minutes: Range<u64>| calls.iter().any(|minute| minutes.contains(minute));
        assert!(!served[3_000..].contains(&false), "requests still fail");
        assert!(was_called(40..60), "the dependency is no longer called");
        assert!(was_called(10..20), "no call has hung, so this test proves nothing");
        served
    }
}

#[tokio::test(start_paused = true)]
async fn requests_are_served_again() -> anyhow::Result<()> {
    let supplier = Outage::new();
    let prices = TtlCache::<u64, ()>::new(&Tokio::current()?, 100)?;
    // Always the same key, since an outage can block a busy one.
    let request = async |_| prices.get_or_load(&7, || supplier.clone().call()).await;
    supplier.assert_recovers(request).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_background_task_resumes() {
    let supplier = Outage::new();
    tokio::spawn(refresh_prices(supplier.clone()));
    // It takes no requests. To test a consumer, send it an item here.
    supplier.assert_recovers(async |_| io::Result::Ok(())).await;
}

async fn refresh_prices(supplier: Outage) {
    loop {
        // Without this timeout, the test fails.
        let _ = timeout(Duration::from_secs(30), supplier.clone().call()).await;
        sleep(Duration::from_mins(1)).await;
    }
}
