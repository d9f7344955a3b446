use std::mem;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::join;
use mtaio::scope::{Close, Scoped};
use mtaio::{DynRuntime, ResourceScope, Runtime, RuntimeExt};
use mtaio_test::{LONG, Rng, is_real_time, poll_once};

use super::ledger::{Ledger, Resource, Way};

/// Random choices of a body, determined by the seed.
pub struct Chance(Rng);

impl Chance {
    pub const fn new(seed: u64) -> Self {
        Self(Rng::new(seed))
    }

    /// Returns a number below `n`.
    const fn pick(&mut self, n: u64) -> u64 {
        self.0.below(n)
    }

    fn way(&mut self, hangs: bool) -> Way {
        match self.pick(if hangs { 12 } else { 11 }) {
            0..3 => Way::AtOnce,
            3..6 => Way::Yields(1 + self.pick(3)),
            6..8 => Way::Sleeps(Duration::from_micros(self.pick(2_000))),
            8 => Way::Fails,
            9 => Way::Panics,
            10 => Way::PanicsWhenDropped,
            _ => Way::Hangs,
        }
    }
}

type Held<'s> = Vec<Scoped<'s, Resource>>;

/// Records the end of the body. It is dropped after all later variables.
struct Over<'a>(&'a Ledger);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.body_over();
    }
}

pub async fn body<R: Runtime>(
    scope: &ResourceScope,
    rt: &R,
    ledger: &Ledger,
    mut chance: Chance,
    hangs: bool,
) {
    let _over = Over(ledger);
    let mut held = Vec::new();
    let make = |way| ledger.resource(&DynRuntime::new(rt), way);
    for _ in 0..2 + chance.pick(12) {
        let way = chance.way(hangs);
        match chance.pick(16) {
            0..4 => held.push(add(scope, make(way), &mut chance)),
            4 => drop(add(scope, make(way), &mut chance)),
            5 => rt.yield_now().await,
            6 => rt.sleep(Duration::from_millis(1)).await,
            other => {
                if let Some(guard) = one_of(&mut held, &mut chance) {
                    act(other, guard, make, way, ledger, &mut held, &mut chance).await;
                }
            }
        }
    }
    assert!(chance.pick(4) > 0, "of the body");
}

fn add<'s>(
    scope: &'s ResourceScope,
    resource: Resource,
    chance: &mut Chance,
) -> Scoped<'s, Resource> {
    let name = resource.number.to_string();
    if chance.pick(2) == 0 {
        scope.add(name, resource)
    } else {
        let close = async |resource| mtaio::scope::AsyncClose::close(resource).await;
        scope.add_with(name, resource, close)
    }
}

fn one_of<'s>(held: &mut Held<'s>, chance: &mut Chance) -> Option<Scoped<'s, Resource>> {
    let count = u64::try_from(held.len()).expect("the number should fit");
    let index = (count > 0).then(|| chance.pick(count))?;
    Some(held.swap_remove(usize::try_from(index).expect("the number should fit")))
}

async fn act<'s>(
    what: u64,
    mut guard: Scoped<'s, Resource>,
    make: impl Fn(Way) -> Resource,
    way: Way,
    ledger: &Ledger,
    held: &mut Held<'s>,
    chance: &mut Chance,
) {
    let number = guard.number;
    match what {
        7 => drop(guard),
        8 => close(guard.close(), number, ledger).await,
        9 => begin(guard.close(), number, ledger, chance).await,
        10 => {
            ledger.released(number);
            drop(guard.release());
        }
        11 | 12 => {
            let new = make(way);
            ledger.replaced(number, new.number);
            let old = guard.replace(new);
            held.push(guard);
            match what {
                11 => close(old, number, ledger).await,
                _ => begin(old, number, ledger, chance).await,
            }
        }
        13 => match one_of(held, chance) {
            Some(other) => {
                let first = close(guard.close(), number, ledger);
                let other_number = other.number;
                join(first, close(other.close(), other_number, ledger)).await;
            }
            None => held.push(guard),
        },
        14 => {
            ledger.forgotten(number);
            if chance.pick(2) == 0 { mem::forget(guard) } else { mem::forget(guard.close()) }
        }
        _ => {
            // Only a close that hangs may reach the limit.
            let limit = if is_real_time() { LONG } else { Duration::from_millis(5) };
            held.push(guard.close_within(limit).expect("valid limit"));
        }
    }
}

async fn close(close: Close<'_>, number: usize, ledger: &Ledger) {
    let result = close.await;
    ledger.told(number, &result);
}

/// Polls the close a few times at most, and then leaves it to the scope.
async fn begin(close: Close<'_>, number: usize, ledger: &Ledger, chance: &mut Chance) {
    let mut close = pin!(close);
    for _ in 0..chance.pick(3) {
        if let Poll::Ready(result) = poll_once(&mut close).await {
            return ledger.told(number, &result);
        }
    }
}
