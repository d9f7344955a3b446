// A tokio library that also runs on other runtimes, without a change to its API. It needs
// mtaio-tokio for the default runtime, and mtaio-sim for its test.
//
// The simulator fails a test if tasks or timers are still alive at its end. Some background tasks,
// such as this heartbeat, notice only later that their owner has been dropped. Set `allow_leaks` to
// accept such tasks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio::{DynRuntime, DynSleep, Runtime, RuntimeExt};
use mtaio_tokio::StrictTokio;

#[derive(Debug)]
pub struct Session {
    rt: DynRuntime,
    pings: Arc<AtomicU32>,
}

impl Session {
    pub fn new() -> Self {
        Self::with_runtime(&StrictTokio)
    }

    pub fn with_runtime(rt: &impl Runtime) -> Self {
        Self { rt: DynRuntime::new(rt), pings: Arc::default() }
    }

    /// Pings every 30 s until the session is dropped.
    pub fn keep_alive(&self) {
        let rt = self.rt.clone();
        let pings = Arc::downgrade(&self.pings);
        let heartbeat = async move {
            loop {
                DynSleep::new(&rt, Duration::from_secs(30)).await; // Was `tokio::time::sleep`.
                let Some(pings) = pings.upgrade() else { break };
                pings.fetch_add(1, Ordering::Relaxed);
            }
        };
        self.rt.spawn_isolated(heartbeat).detach(); // Was `tokio::spawn`.
    }
}

#[test]
fn a_session_pings_twice_a_minute() {
    mtaio_sim::Explore::new()
        .allow_leaks()
        .run_seed(0, async |rt| {
            let session = Session::with_runtime(&rt);
            session.keep_alive();
            rt.sleep(Duration::from_secs(3_601)).await;
            assert_eq!(session.pings.load(Ordering::Relaxed), 120);
        })
        .unwrap();
}
