//! Two consumers on a broker with expiring leases, lost replies and outages.

use std::cell::RefCell;
use std::collections::BTreeSet;

use anyhow::anyhow;
use futures::future::join;
use mtaio::{CancellationToken, GiveUp, Instant, Runtime};
use mtaio_runtime::DynRuntime;
use mtaio_sim::{Explore, Sim};
use mtaio_test::{FAULTS, ms, scaled};

use super::fake::{Call, Delivery, Fake, Fault, State};
use super::{DRAIN, LEASE, Work, secs, serve, serve_all};

const WORK: Work = |message| match (message.id % 20, message.attempt) {
    (1, 1) | (2, _) => (ms(200), Err(anyhow!("unavailable"))),
    (3, _) => (ms(1), Err(GiveUp::new("malformed").into())),
    (4, _) => (3 * LEASE, Ok(())),
    (id, _) => (ms(100 * id as u64), Ok(())),
};

/// A broker that misbehaves for up to a minute. A quarter of them have no lease.
fn unreliable_broker(rt: &Sim) -> Fake {
    let has_lease = !rt.entropy().is_multiple_of(4);
    let percent = [0, 5, 30][rt.entropy() as usize % 3];
    let begin = ms(rt.entropy() % 10_000);
    let outage = begin..begin + secs([0, 2, 35][rt.entropy() as usize % 3]);

    let rt = DynRuntime::new(rt);
    let mut fake = Fake::new(&rt, 60, has_lease.then_some(LEASE));
    fake.insert_time = ms(rt.entropy() % 1_500);
    fake.faults(move |call, _, time| {
        // Only a lease brings back a message that the consumer never got, or has given up on.
        let faults: &[_] = match (call, has_lease) {
            (Call::Fetch, true) => &[Fault::Error, Fault::LostResponse, Fault::Slow(secs(5))],
            (Call::Fetch, false) => &[Fault::Error, Fault::Slow(secs(5))],
            (_, true) => &[Fault::Error, Fault::LostResponse, Fault::Hang, Fault::GiveUp],
            (_, false) => &[Fault::Error, Fault::LostResponse, Fault::Hang],
        };
        if outage.contains(&time) {
            return Some(Fault::Error);
        }
        let is_faulty = time < secs(60) && rt.entropy() % 100 < percent;
        is_faulty.then(|| faults[rt.entropy() as usize % faults.len()])
    })
}

/// Explains why a message was delivered again after its work had started.
fn cause(delivery: &Delivery, state: &State, drain_end: Instant) -> Option<&'static str> {
    if delivery.has_failed {
        return Some("a failure");
    }
    if delivery.has_fault {
        return Some("a lost lease or reply");
    }

    let released = delivery.released_at?;
    if (drain_end..drain_end + ms(50)).contains(&released) {
        return Some("a drain timeout");
    }
    // A batch notices a lost lease only once it is its turn.
    let is_recent = |at: &Instant| (*at..*at + 2 * LEASE).contains(&released);
    state.failed_renewals.iter().any(is_recent).then_some("an interruption")
}

#[test]
#[ignore = "slow"]
fn no_message_is_lost_and_every_repetition_has_a_cause() {
    let causes = RefCell::new(BTreeSet::new());
    Sim::explore(Explore::new().seeds(0..scaled(250)).faults(FAULTS), async |rt| {
        let fake = unreliable_broker(&rt);
        let source = || fake.builder().max_deliveries(1_000).build(&rt).unwrap();
        let leaving = source();
        let staying = source();

        let stop = CancellationToken::new();
        let stop_at = rt.now() + ms(rt.entropy() % 5_000);
        stop.cancel_on(&rt, rt.sleep_until(stop_at));
        let (left, _) =
            join(serve(&fake, &leaving, &stop, WORK), serve_all(&fake, &staying, WORK)).await;
        assert!(left.error.is_none());
        assert!(fake.elapsed() < secs(120), "recovered only after {:?}", fake.elapsed());

        let state = fake.state();
        for (id, entry) in state.entries.iter().enumerate() {
            let always_fails = matches!(id % 20, 2 | 3);
            assert_eq!(entry.dead_letter.is_some(), always_fails, "{id}: {entry:?}");
            assert_eq!(entry.inserts == 0, always_fails, "{id}: {entry:?}");

            let (_, earlier) = entry.deliveries.split_last().unwrap();
            for delivery in earlier.iter().filter(|delivery| delivery.is_started) {
                let cause = cause(delivery, &state, stop_at + DRAIN);
                causes.borrow_mut().insert(cause.unwrap_or_else(|| panic!("{id}: {entry:?}")));
            }
        }
    });
    assert_eq!(causes.borrow().len(), 4, "the seeds cover only {causes:?}");
}
