use std::pin::Pin;

use mtaio_runtime::Coop;

use super::error::{AcquireError, TryAcquireError, WeightError};
use super::limiter::Limiter;

/// The number of rounds in which a caller waits without holding any permits. After that, it acquires them in rank
/// order.
const ROUNDS: usize = 3;

/// Waits until all of `limiters` admit the call. Either all permits are acquired or none are.
///
/// `limiters` is a tuple of 2 to 6 references, each with an optional weight: `(&a, (&b, 3))`. Callers can list them in
/// any order without risking a deadlock.
///
/// It waits for one limiter without holding anything, then tries the others. If one of them has no capacity, it
/// releases everything and waits for that one. After 3 such rounds, it keeps its permits while waiting for the rest, in
/// order of their [ranks](Limiter::rank). That order is the same for all callers, so there is no deadlock, and every
/// caller is served eventually (resource hierarchy: Dijkstra, "Hierarchical ordering of sequential processes", 1971). A
/// limiter without a rank is never held during a wait, so a caller can starve if several such limiters are contended.
///
/// A limiter that is listed twice must be able to admit the sum of both weights. For a limiter without a rank this is
/// not checked, and the call deadlocks if the sum is too large. Several such callers can also deadlock each other, each
/// holding permits that the others need. To avoid this, list the limiter once with the combined weight.
///
/// # Errors
///
/// The [`AcquireError`] from the first limiter that rejects the call. A weight that can never be admitted fails
/// immediately. A handle's `max_wait` applies to each individual wait on that limiter. Use a
/// [`Deadline`](crate::time::Deadline) to limit the total time.
///
/// # Cancel safety
///
/// Dropping the future releases its permits, refunds its rate tokens and leaves all wait queues.
///
/// # Examples
///
/// ```
/// use mtaio::limit::{ConcurrencyLimiter, acquire_all};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let connections = ConcurrencyLimiter::new(&rt, 4)?;
/// let megabytes = ConcurrencyLimiter::new(&rt, 100)?;
///
/// let (connection, memory) = acquire_all((&connections, (&megabytes, 60))).await?;
/// assert_eq!((connection.weight(), memory.weight()), (1, 60));
///
/// let (memory, another) = acquire_all(((&megabytes, 10), &connections)).await?;
/// # drop((memory, another));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[doc(alias = "deadlock")]
pub async fn acquire_all<S: LimiterSet>(limiters: S) -> Result<S::Permits, AcquireError> {
    Coop::new().await;
    limiters.acquire().await
}

/// Waits for all `slots`, whose ranks and weights are in `asks`.
async fn acquire_slots(
    slots: &mut [&mut dyn AnySlot],
    asks: &[(Option<u64>, u32)],
) -> Result<(), AcquireError> {
    let Some(mut refused) = try_rest(slots)? else { return Ok(()) };
    check_sums(slots, asks)?;
    let mut by_rank: Vec<_> = (0..slots.len()).filter(|index| asks[*index].0.is_some()).collect();
    by_rank.sort_by_key(|index| asks[*index].0);
    let mut rounds = 0..ROUNDS;
    loop {
        // Release everything before waiting, so that this caller blocks nobody.
        give_back(slots);
        // This caller has lost the race in every round, so from now on it keeps what it acquires. All callers do so in
        // rank order, which prevents deadlock.
        if rounds.next().is_none() {
            for &index in &by_rank {
                slots[index].acquire().await?;
            }
            // All ranked permits are now held, so only unranked limiters remain.
            let Some(next) = try_rest(slots)? else { return Ok(()) };
            give_back(slots);
            refused = next;
            // Yield, since other tasks may have to run first.
            Coop::new().await;
        }
        slots[refused].acquire().await?;
        let Some(next) = try_rest(slots)? else { return Ok(()) };
        refused = next;
    }
}

/// Tries to acquire each missing permit, and returns the index of the first limiter that has no capacity. The remaining
/// limiters are still tried, so that an invalid weight is detected before any wait.
fn try_rest(slots: &mut [&mut dyn AnySlot]) -> Result<Option<usize>, AcquireError> {
    let mut refused = None;
    for (index, slot) in slots.iter_mut().enumerate() {
        match slot.try_acquire() {
            Ok(()) => {}
            Err(TryAcquireError::Limited { .. }) => refused = refused.or(Some(index)),
            Err(TryAcquireError::Weight(refused)) => return Err(refused.into()),
        }
    }
    Ok(refused)
}

/// Fails if a limiter is listed several times and can never admit the sum of its weights.
fn check_sums(slots: &[&mut dyn AnySlot], asks: &[(Option<u64>, u32)]) -> Result<(), AcquireError> {
    for (index, (rank, weight)) in asks.iter().enumerate() {
        let same = asks[..=index].iter().filter(|(other, _)| other == rank);
        let sum = same.map(|(_, weight)| weight).fold(0_u32, |sum, one| sum.saturating_add(*one));
        if sum > *weight && rank.is_some_and(|rank| rank != u64::MAX) {
            slots[index].check(sum)?;
        }
    }
    Ok(())
}

fn give_back(slots: &mut [&mut dyn AnySlot]) {
    slots.iter_mut().rev().for_each(|slot| slot.give_back());
}

/// A limiter of the set, and its permit once it has one. Dropping it refunds the permit.
struct Slot<'a, A: Ask> {
    ask: &'a A,
    permit: Option<A::Permit>,
}

/// A type-erased [`Slot`].
trait AnySlot: Send {
    fn check(&self, weight: u32) -> Result<(), WeightError>;

    /// Tries to acquire the permit, unless it is already held.
    fn try_acquire(&mut self) -> Result<(), TryAcquireError>;

    fn acquire(&mut self) -> Acquiring<'_>;

    fn give_back(&mut self);
}

type Acquiring<'a> = Pin<Box<dyn Future<Output = Result<(), AcquireError>> + Send + 'a>>;

impl<A: Ask> AnySlot for Slot<'_, A> {
    fn check(&self, weight: u32) -> Result<(), WeightError> {
        self.ask.check(weight)
    }

    fn try_acquire(&mut self) -> Result<(), TryAcquireError> {
        if self.permit.is_none() {
            self.permit = Some(self.ask.try_acquire()?);
        }
        Ok(())
    }

    fn acquire(&mut self) -> Acquiring<'_> {
        Box::pin(async {
            self.permit = Some(self.ask.acquire().await?);
            Ok(())
        })
    }

    fn give_back(&mut self) {
        if let Some(permit) = self.permit.take() {
            self.ask.refund(permit);
        }
    }
}

impl<A: Ask> Drop for Slot<'_, A> {
    fn drop(&mut self) {
        self.give_back();
    }
}

/// A limiter with the weight to acquire from it: `&limiter` for 1, or `(&limiter, weight)`. Its methods mirror the
/// [`Limiter`]'s, with the weight filled in.
pub trait Ask: Send + Sync {
    /// The limiter's permit.
    type Permit: Send;

    /// Returns the limiter's [rank](Limiter::rank).
    fn rank(&self) -> Option<u64>;

    /// Acquires the weight if there is capacity now.
    fn try_acquire(&self) -> Result<Self::Permit, TryAcquireError>;

    /// Waits for the weight.
    ///
    /// # Cancel safety
    ///
    /// The same as [`Limiter::acquire_many`].
    fn acquire(&self) -> impl Future<Output = Result<Self::Permit, AcquireError>> + Send;

    /// Refunds an unused permit.
    fn refund(&self, permit: Self::Permit);

    /// Returns the weight. Default: 1.
    fn weight(&self) -> u32 {
        1
    }

    /// Checks whether the limiter can ever admit `weight`.
    fn check(&self, weight: u32) -> Result<(), WeightError>;
}

impl<'a, L: Limiter> Ask for &'a L {
    type Permit = L::Permit<'a>;

    fn rank(&self) -> Option<u64> {
        L::rank(self)
    }

    fn try_acquire(&self) -> Result<L::Permit<'a>, TryAcquireError> {
        (*self, 1).try_acquire()
    }

    fn acquire(&self) -> impl Future<Output = Result<L::Permit<'a>, AcquireError>> + Send {
        let limiter: &'a L = self;
        limiter.acquire_many(1)
    }

    fn refund(&self, permit: L::Permit<'a>) {
        L::refund(self, permit, 1);
    }

    fn check(&self, weight: u32) -> Result<(), WeightError> {
        (*self, 1).check(weight)
    }
}

impl<'a, L: Limiter> Ask for (&'a L, u32) {
    type Permit = L::Permit<'a>;

    fn rank(&self) -> Option<u64> {
        self.0.rank()
    }

    fn try_acquire(&self) -> Result<L::Permit<'a>, TryAcquireError> {
        self.0.try_acquire_many(self.1)
    }

    fn acquire(&self) -> impl Future<Output = Result<L::Permit<'a>, AcquireError>> + Send {
        self.0.acquire_many(self.1)
    }

    fn refund(&self, permit: L::Permit<'a>) {
        self.0.refund(permit, self.1);
    }

    fn weight(&self) -> u32 {
        self.1
    }

    fn check(&self, weight: u32) -> Result<(), WeightError> {
        match self.0.try_acquire_many(weight) {
            Ok(permit) => self.0.refund(permit, weight),
            Err(TryAcquireError::Limited { .. }) => {}
            Err(TryAcquireError::Weight(refused)) => return Err(refused),
        }
        Ok(())
    }
}

/// Several limiters for [`acquire_all`]: a tuple of 2 to 6, each an [`Ask`]. It is not meant to be implemented outside
/// this crate.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a tuple of 2 to 6 limiters",
    note = "name each by reference, alone or with a weight: `acquire_all((&a, (&b, 3)))`"
)]
pub trait LimiterSet: Send + Sync {
    /// The permits of all limiters, in order.
    type Permits: Send;

    #[doc(hidden)]
    fn acquire(self) -> impl Future<Output = Result<Self::Permits, AcquireError>> + Send;
}

/// Implements `LimiterSet` for each tuple length.
macro_rules! tuples {
    ($($($name:ident $permit:ident $index:tt)+;)+) => { $(
        impl<$($name: Ask),+> LimiterSet for ($($name,)+) {
            type Permits = ($($name::Permit,)+);

            async fn acquire(self) -> Result<Self::Permits, AcquireError> {
                let mut slots = ($(Slot { ask: &self.$index, permit: None },)+);
                let asks = [$((self.$index.rank(), self.$index.weight())),+];
                acquire_slots(&mut [$(&mut slots.$index),+], &asks).await?;
                match ($(slots.$index.permit.take(),)+) {
                    ($(Some($permit),)+) => Ok(($($permit,)+)),
                    _ => unreachable!("no limiter refused"),
                }
            }
        }
    )+ };
}

tuples! {
    A a 0 B b 1;
    A a 0 B b 1 C c 2;
    A a 0 B b 1 C c 2 D d 3;
    A a 0 B b 1 C c 2 D d 3 E e 4;
    A a 0 B b 1 C c 2 D d 3 E e 4 F f 5;
}
