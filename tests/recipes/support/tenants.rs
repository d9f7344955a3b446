//! Conditions for a recipe that serves several tenants, and what each condition costs them.
//!
//! The recipe's stand-in calls the item's service in [`TENANTS`], and then [`record`]s the item.
//! Run a test with `--nocapture` to compare the outcomes of two versions of a recipe.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use mtaio::{Instant, Runtime, RuntimeExt};

use super::{Fault, SECOND, Service};

/// The names are URLs, so that a replaced HTTP client finds them too.
pub(crate) const TENANTS: [Service; 10] = [
    Service("https://tenants.example/0"),
    Service("https://tenants.example/1"),
    Service("https://tenants.example/2"),
    Service("https://tenants.example/3"),
    Service("https://tenants.example/4"),
    Service("https://tenants.example/5"),
    Service("https://tenants.example/6"),
    Service("https://tenants.example/7"),
    Service("https://tenants.example/8"),
    Service("https://tenants.example/9"),
];

thread_local! {
    static START: Cell<Instant> = const { Cell::new(Instant::ZERO) };
    /// Each item that has been processed, and when.
    static DONE: RefCell<Vec<(u64, Instant)>> = RefCell::default();
}

/// What happens after ten healthy seconds. A fault of one tenant affects the first.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Condition {
    Healthy,
    OneKeyHangs,
    OneCallHangsOnce,
    /// Each call gets a `RetryAfter` with this delay.
    OneTenantStaysThrottled(Duration),
    /// For five seconds, each call gets a `RetryAfter` with this delay.
    EveryoneIsThrottledBriefly(Duration),
}

impl Condition {
    async fn apply(self, rt: impl Runtime) {
        rt.sleep(10 * SECOND).await;
        match self {
            Self::Healthy => {}
            Self::OneKeyHangs => TENANTS[0].start_incident(Fault::Hang),
            Self::OneCallHangsOnce => TENANTS[0].hang_once(),
            Self::OneTenantStaysThrottled(delay) => {
                TENANTS[0].start_incident(Fault::Throttle(delay));
            }
            Self::EveryoneIsThrottledBriefly(delay) => {
                for tenant in TENANTS {
                    tenant.start_incident(Fault::Throttle(delay));
                }
                rt.sleep(5 * SECOND).await;
                TENANTS.into_iter().for_each(Service::recover);
            }
        }
    }
}

/// Items that arrive at a steady rate, and are numbered from 0.
#[derive(Clone, Copy)]
pub(crate) struct Traffic {
    pub(crate) per_second: u64,
    pub(crate) seconds: u64,
    pub(crate) tenant_of: fn(u64) -> u64,
}

/// What has become of the items of the first tenant, and of all others.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) first: Tally,
    pub(crate) others: Tally,
}

#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) done: u64,
    pub(crate) missing: u64,
    /// The items that were processed after a later item of their tenant.
    pub(crate) overtaken: u64,
    /// The longest time from an item's arrival until it was processed.
    pub(crate) longest: Duration,
}

impl Traffic {
    /// Resets the tenants, schedules the `condition`, and yields each item when it is due.
    pub(crate) fn start(self, rt: &impl Runtime, condition: Condition) -> BoxStream<'static, u64> {
        eprintln!("{condition:?}");
        TENANTS.into_iter().for_each(Service::reset);
        DONE.take();
        START.set(rt.now());
        rt.spawn_isolated(condition.apply(rt.clone())).detach();

        let rt = rt.clone();
        let arrive = move |item| {
            let rt = rt.clone();
            async move {
                rt.sleep_until(self.arrival(item)).await;
                item
            }
        };
        stream::iter(0..self.per_second * self.seconds).then(arrive).boxed()
    }

    pub(crate) fn outcome(self) -> Outcome {
        let mut outcome = Outcome::default();
        let mut missing = BTreeSet::from_iter(0..self.per_second * self.seconds);
        let mut newest = [0; TENANTS.len()];
        for (item, time) in DONE.with_borrow(Clone::clone) {
            if !missing.remove(&item) {
                continue; // A duplicate.
            }
            let tenant = (self.tenant_of)(item) as usize;
            let tally = outcome.of(tenant);
            tally.done += 1;
            tally.overtaken += u64::from(item < newest[tenant]);
            tally.longest = tally.longest.max(time - self.arrival(item));
            newest[tenant] = newest[tenant].max(item);
        }
        for item in missing {
            outcome.of((self.tenant_of)(item) as usize).missing += 1;
        }

        eprintln!("{outcome:?}");
        outcome
    }

    fn arrival(self, item: u64) -> Instant {
        START.get() + Duration::from_millis(item * 1_000 / self.per_second)
    }
}

impl Outcome {
    const fn of(&mut self, tenant: usize) -> &mut Tally {
        if tenant == 0 { &mut self.first } else { &mut self.others }
    }
}

/// Notes that an item has been processed.
pub(crate) fn record(rt: &impl Runtime, item: u64) {
    DONE.with_borrow_mut(|done| done.push((item, rt.now())));
}

/// Gives each tenant a tenth of the items.
pub(crate) const fn in_turn(item: u64) -> u64 {
    item % 10
}

/// Gives the first tenant nine tenths of the items.
pub(crate) const fn mostly_the_first(item: u64) -> u64 {
    if item % 10 == 9 { 1 + item / 10 % 9 } else { 0 }
}
