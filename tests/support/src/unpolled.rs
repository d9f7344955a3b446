//! Checks that calls which are no longer polled, but not dropped, hold up no other call.
//!
//! This is what happens in a loop over `buffered` whose body makes one more call.

use std::fmt::Debug;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, LocalBoxFuture, join, join_all, select};
use mtaio_runtime::{DynRuntime, Runtime, RuntimeExt};

/// The operations that are held up, and why. A [`Sweep`] fails if one of them isn't. The guide's
/// Streams page lists them for users.
pub const EXCEPTIONS: &[(&str, &str)] = &[
    ("ResourceLimiter", "the first waiter keeps its turn until it has both a permit and a token"),
    ("one_budget", "the first waiter keeps its turn while it sleeps until its time slot"),
    ("Endpoints with limits", "only one queued call at a time is on standby for an endpoint"),
    ("TtlCache::get_or_load", SHARED_LOAD),
    ("TtlCache::get_or_load_many", SHARED_LOAD),
    ("TtlCache::get_or_refresh", SHARED_LOAD),
    ("LayeredCache::get", SHARED_LOAD),
    ("LayeredCache::get_or_load", SHARED_LOAD),
    ("Topics::publish_retained", "a topic's values are delivered in order, each by its own call"),
    ("process with across_calls", "the option is a lock per key, which the call holds"),
    ("ResourceScope::close_all", "resources close one at a time, in the first caller's future"),
    ("Lease::run", "a lease is a lock, which the call holds"),
];

const SHARED_LOAD: &str = "the callers of a key share one load, which runs in the first's future";

/// Enough for a first waiter, a last one, and one in between.
const UNPOLLED_CALLS: usize = 3;

type Call<'a> = Box<dyn Fn() -> LocalBoxFuture<'a, Result<(), String>> + 'a>;
type Setup<'a> = Box<dyn Fn() -> LocalBoxFuture<'a, Call<'a>> + 'a>;

/// For each operation, starts three calls, stops polling them, and expects a fourth to succeed. It
/// stops after one poll, then after two, and so on until the calls finish.
#[must_use = "call `run`"]
pub struct Sweep<'a> {
    rt: DynRuntime,
    patience: Duration,
    operations: Vec<(&'static str, Setup<'a>)>,
}

enum Round {
    Finished,
    Unaffected,
    HeldUp,
}

impl<'a> Sweep<'a> {
    /// A call counts as held up if it takes longer than `patience`.
    pub fn new(rt: &impl Runtime, patience: Duration) -> Self {
        Self { rt: DynRuntime::new(rt), patience, operations: Vec::new() }
    }

    /// Adds an operation. `setup` creates the component for each round. It must make the calls
    /// wait briefly, and then have enough capacity for all four.
    pub fn with<C: 'a, T, E: Debug>(
        mut self,
        name: &'static str,
        setup: impl AsyncFn() -> C + Copy + 'a,
        call: impl AsyncFn(&C) -> Result<T, E> + Copy + 'a,
    ) -> Self {
        let bind = move |component: Rc<C>| -> Call<'a> {
            Box::new(move || {
                let component = Rc::clone(&component);
                Box::pin(async move {
                    call(&component).await.map(drop).map_err(|error| format!("{error:?}"))
                })
            })
        };

        let setup: Setup<'a> =
            Box::new(move || Box::pin(async move { bind(Rc::new(setup().await)) }));
        self.operations.push((name, setup));
        self
    }

    /// Panics unless exactly those operations are held up that are among the [`EXCEPTIONS`].
    pub fn run(self) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let mut failures = Vec::new();
            for (name, setup) in &self.operations {
                if let Err(failure) = self.check(name, setup).await {
                    failures.push(format!("{name}: {failure}"));
                }
            }
            assert!(failures.is_empty(), "{}", failures.join("\n"));
        })
    }

    async fn check(&self, name: &str, setup: &Setup<'a>) -> Result<(), String> {
        let is_exception = EXCEPTIONS.iter().any(|(exception, _)| *exception == name);
        let mut was_held_up = false;
        for polls in 1.. {
            match self.round(&setup().await, polls).await? {
                // On real threads, a reply can arrive before the call looks for it.
                Round::Finished if polls == 1 && !crate::is_real_time() => {
                    return Err("the setup should make the calls wait".into());
                }
                Round::Finished => break,
                Round::Unaffected => {}
                Round::HeldUp if is_exception => was_held_up = true,
                Round::HeldUp => return Err(format!("held up by calls left at poll {polls}")),
            }
        }

        if is_exception && !was_held_up {
            return Err("listed as an exception, but never held up".into());
        }
        Ok(())
    }

    async fn round(&self, call: &Call<'a>, mut polls: usize) -> Result<Round, String> {
        let mut unpolled = join_all((0..UNPOLLED_CALLS).map(|_| call()));
        let start = poll_fn(|cx| {
            polls -= 1;
            match unpolled.poll_unpin(cx) {
                Poll::Pending if polls > 0 => Poll::Pending,
                last => Poll::Ready(last),
            }
        });
        if let Poll::Ready(results) = self.in_time(start).await.ok_or("polled calls hang")? {
            return results.into_iter().collect::<Result<(), _>>().map(|()| Round::Finished);
        }

        let other = call().shared();
        let is_held_up = self.in_time(other.clone()).await.is_none();

        let resumed = self.in_time(join(unpolled, other)).await;
        let (results, other) = resumed.ok_or("the calls hang although they are polled again")?;
        if is_held_up {
            // Any of the calls may have timed out in the meantime.
            return Ok(Round::HeldUp);
        }

        other?;
        results.into_iter().collect::<Result<(), _>>().map(|()| Round::Unaffected)
    }

    /// Unlike `timeout`, this sets no deadline. It checks its timer first, so that a last poll
    /// can't hide a lost wakeup.
    async fn in_time<F: Future>(&self, future: F) -> Option<F::Output> {
        match select(pin!(self.rt.sleep(self.patience)), pin!(future)).await {
            Either::Left(_) => None,
            Either::Right((output, _)) => Some(output),
        }
    }
}
