//! Gives a debouncer many keys that wait for their quiet period.

use std::convert::Infallible;

use mtaio::batch::Debouncer;
use mtaio_tokio::Tokio;
use tokio::runtime::Builder;

use crate::delay_queue::{ByHand, QUIET};
use crate::sample::{Filled, Outcome, Sample};

/// Has a runtime of its own, which runs the debouncer's tasks and ends them.
pub(crate) fn ours(_: &Tokio, size: u64) -> Outcome<Sample> {
    let runtime = Builder::new_current_thread().enable_time().build()?;
    let rt = Tokio::new(runtime.handle().clone())?;
    let save = async |_: (u64, u64)| Ok::<_, Infallible>(());

    let filled = Filled::new(|watch| {
        runtime.block_on(async {
            let debouncer =
                Debouncer::builder(&rt, QUIET, None).max_keys(size.try_into()?).build(save)?;
            for key in 0..size {
                watch.time(|| debouncer.put(key, key))?;
            }
            // Tasks run in order, so the debouncer has its timer after this one.
            tokio::spawn(async {}).await?;
            Ok(debouncer)
        })
    })?;

    let unsaved = runtime.block_on(filled.component.shutdown(QUIET));
    if unsaved.is_empty() { Ok(filled.sample(size)) } else { Err("a key was not saved".into()) }
}

pub(crate) fn delay_queue(_: &Tokio, size: u64) -> Outcome<Sample> {
    let runtime = Builder::new_current_thread().enable_time().build()?;
    let _inside = runtime.enter();

    let filled = Filled::new(|watch| {
        let mut debouncer = ByHand::default();
        for key in 0..size {
            watch.time(|| debouncer.put(key, key));
        }
        Ok(debouncer)
    })?;
    Ok(filled.sample(size))
}
