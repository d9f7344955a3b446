use mtaio_runtime::DynRuntime;

use super::gather::Gather;
use super::launch::InPlace;
use super::map::Calls;
use super::run::Run;
use crate::callback::Callback;
use crate::macros::debug_shows;

/// A [`TaskExecutor`](super::TaskExecutor) that polls futures in place instead of spawning tasks.
///
/// See [`TaskExecutor::inline`](super::TaskExecutor::inline).
///
/// # Examples
///
/// ```
/// use std::cell::Cell;
/// use mtaio::TaskExecutor;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let executor = TaskExecutor::new(&rt).limit(2)?;
///
/// let sum = Cell::new(0); // Borrowed, and not `Sync`.
/// let add = |n: u32| {
///     let sum = &sum;
///     async move { Ok::<_, String>(sum.set(sum.get() + n)) }
/// };
/// executor.inline().map(1..=4, add).await.unwrap();
/// assert_eq!(sum.get(), 10);
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
#[derive(Clone)]
pub struct Inline {
    rt: DynRuntime,
    launch: InPlace,
}

impl Inline {
    pub(super) const fn new(rt: DynRuntime, launch: InPlace) -> Self {
        Self { rt, launch }
    }

    /// Polls `future` in place and returns its output. A panic is returned as an error.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `future`.
    pub fn run<F: Future>(&self, future: F) -> Run<F, InPlace> {
        Run::new(&self.rt, self.launch.clone(), future)
    }

    /// Polls every future in place and returns their outputs in order. The first error drops the rest.
    ///
    /// See [`TaskExecutor::gather`](super::TaskExecutor::gather).
    ///
    /// # Cancel safety
    ///
    /// Dropping it drops all futures.
    pub fn gather<I>(&self, futures: I) -> Gather<I::IntoIter, InPlace>
    where
        I: IntoIterator<Item: Future>,
    {
        Gather::new(futures.into_iter(), self.launch.clone())
    }

    /// Calls `f` with each item in place and returns the outputs in order.
    ///
    /// See [`TaskExecutor::map`](super::TaskExecutor::map).
    ///
    /// # Cancel safety
    ///
    /// Dropping it drops all calls.
    pub fn map<I, F>(&self, items: I, f: F) -> Gather<Calls<I::IntoIter, F>, InPlace>
    where
        I: IntoIterator,
        F: Callback<I::Item>,
    {
        Gather::new(Calls::new(items.into_iter(), f), self.launch.clone())
    }
}

debug_shows! { [] Inline[] {} }
