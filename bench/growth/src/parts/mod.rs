//! The parts that hold many of something, by area.

mod events;
mod limits;
mod monitor;
mod queues;
mod tasks;

use std::pin::Pin;
use std::task::{Context, Waker};

use crate::measure::Part;

/// Small, as the system takes longer to hand out much memory than any part to use it.
type Item = [u8; 32];

const ITEM: Item = [0; 32];

pub(crate) fn all() -> Vec<Part> {
    let areas =
        [queues::parts(), limits::parts(), events::parts(), tasks::parts(), monitor::parts()];
    areas.into_iter().flatten().collect()
}

/// Futures that have been polled once and wait.
fn waiting<F: Future>(futures: impl Iterator<Item = F>) -> Vec<Pin<Box<F>>> {
    let begin = |future: F| {
        let mut future = Box::pin(future);
        let is_ready = future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
        assert!(!is_ready, "the future should be pending");
        future
    };
    futures.map(begin).collect()
}
