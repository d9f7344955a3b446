use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

/// Defines a test for each scenario. The conformance suite has those that every runtime passes.
macro_rules! scenarios {
    ($($scenario:ident),* $(,)?) => {
        mod sim {
            $(#[test]
            fn $scenario() {
                mtaio_sim::Sim::explore(mtaio_sim::Explore::new().seeds(0..10), super::$scenario);
            })*
        }
    };
}

/// The factor for the number of seeds in the environment.
pub(crate) fn seed_factor() -> u64 {
    std::env::var("MTAIO_SIM_SEEDS").ok().and_then(|factor| factor.parse().ok()).unwrap_or(1)
}

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Polls `future` once, with the waker of the current task.
pub(crate) async fn poll_once<F: Future>(mut future: Pin<&mut F>) -> Poll<F::Output> {
    poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await
}

/// A list to which tasks write.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<u32>>>);

impl Log {
    pub(crate) fn push(&self, entry: u32) {
        self.0.lock().unwrap().push(entry);
    }

    pub(crate) fn entries(&self) -> Vec<u32> {
        self.0.lock().unwrap().clone()
    }
}
