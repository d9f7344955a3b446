//! Outages, permanent errors and empty polls.

use mtaio::pipeline::{RunEnd, ServeError};
use mtaio::{CancellationToken, GiveUp};
use mtaio_runtime::DynRuntime;
use mtaio_test::{in_virtual_time, ms};

use super::fake::{Call, Fake, Fault};
use super::{LEASE, QUICK, Work, secs, serve, serve_all, serve_until};

in_virtual_time! { seeds = 1;
    a_run_outlasts_an_outage,
    a_short_outage_makes_no_duplicate,
    a_permanent_fetch_error_ends_the_run,
    a_permanent_reply_error_loses_only_its_message,
    empty_fetches_neither_spin_nor_end_the_run,
    #[ignore = "slow"]
    replies_that_never_succeed_do_not_block_the_intake,
    #[ignore = "slow"]
    failing_dead_letters_do_not_delay_other_messages,
    a_dead_letter_that_keeps_failing_returns_after_a_backoff,
}

async fn a_run_outlasts_an_outage(rt: DynRuntime) {
    for lease in [None, Some(LEASE)] {
        let fake = Fake::new(&rt, 100, lease)
            .faults(|_, _, time| (ms(50)..secs(35)).contains(&time).then_some(Fault::Error));
        let source = fake.source();
        let report = serve_all(&fake, &source, QUICK).await;

        assert!(!fake.inserts().contains(&0));
        assert!(report.lost > 0 && report.lost == source.stats().lost, "{report:?}");
        assert!(fake.elapsed() < secs(46), "{:?}", fake.elapsed());
    }
}

async fn a_short_outage_makes_no_duplicate(rt: DynRuntime) {
    let fake = Fake::new(&rt, 100, Some(LEASE))
        .faults(|_, _, time| (ms(50)..secs(1)).contains(&time).then_some(Fault::Error));
    let source = fake.source();
    let _ = serve_all(&fake, &source, QUICK).await;

    assert_eq!(fake.inserts(), [1; 100]);
    assert!(source.stats().errors > 0);
}

async fn a_permanent_fetch_error_ends_the_run(rt: DynRuntime) {
    for (fault, text) in [(Fault::GiveUp, "no such queue"), (Fault::Panic, "a bug in the client")] {
        let fake = Fake::new(&rt, 100, None)
            .faults(move |call, _, time| (call == Call::Fetch && time > ms(5)).then_some(fault));
        let report = serve(&fake, &fake.source(), &CancellationToken::new(), QUICK).await;

        assert_eq!(report.end, RunEnd::Failed);
        assert!(report.taken > 0 && report.finished == report.taken, "{report:?}");
        let Some(ServeError::Source(error)) = report.error else { panic!("{report:?}") };
        assert!(format!("{error:#}").contains(text), "{error:#}");
    }
}

async fn a_permanent_reply_error_loses_only_its_message(rt: DynRuntime) {
    for fault in [Fault::GiveUp, Fault::Panic] {
        let fake = Fake::new(&rt, 5, None).faults(move |_, id, _| (id == Some(0)).then_some(fault));
        let source = fake.source();
        let report = serve_until(&fake, &source, QUICK, &|| fake.elapsed() > secs(1)).await;

        assert_eq!((report.finished, report.lost, source.stats().lost), (4, 1, 1));
        assert_eq!(fake.outcomes(0), [Call::Done]);
    }
}

async fn empty_fetches_neither_spin_nor_end_the_run(rt: DynRuntime) {
    let fake = Fake::new(&rt, 0, None);
    let report = serve_until(&fake, &fake.source(), QUICK, &|| fake.elapsed() >= secs(10)).await;

    assert_eq!(report.end, RunEnd::Cancelled);
    let fetches = fake.state().fetches;
    assert!((99..=101).contains(&fetches), "{fetches}");
}

/// A run stops fetching at 1,024 pending outcomes, and no lease ends these.
async fn replies_that_never_succeed_do_not_block_the_intake(rt: DynRuntime) {
    for fault in [Fault::Error, Fault::Hang] {
        let fake = Fake::new(&rt, 1_100, None)
            .faults(move |call, _, _| (call == Call::Done).then_some(fault));
        let source = fake.source();
        let _ =
            serve_until(&fake, &source, QUICK, &|| fake.state().entries[1_099].inserts > 0).await;

        assert_eq!(fake.state().entries[0].deliveries[0].replies.last(), Some(&Call::Release));
        assert_eq!(source.stats().finished, 0);
    }
}

const MALFORMED: Work = |message| match message.id {
    0..1_100 => (ms(1), Err(GiveUp::new("malformed").into())),
    _ => (ms(1), Ok(())),
};

async fn failing_dead_letters_do_not_delay_other_messages(rt: DynRuntime) {
    for crashes in [0, 13] {
        let fake = Fake::new(&rt, 1_101, Some(secs(20))).faults(|call, _, time| {
            (call == Call::Dead && time < secs(10)).then_some(Fault::Error)
        });
        (0..1_100).for_each(|id| fake.crashed(id, crashes));
        let source = fake.source();
        let _ = serve_until(&fake, &source, MALFORMED, &|| fake.elapsed() > secs(5)).await;
        assert_eq!((source.stats().fetched, source.stats().finished), (1_101, 1));

        let _ = serve_all(&fake, &source, MALFORMED).await;
        // The stats can miss one whose confirmation the first run's drain timeout cut off.
        let dead = fake.state().entries.iter().filter(|it| it.dead_letter.is_some()).count();
        assert_eq!(dead, 1_100);
    }
}

async fn a_dead_letter_that_keeps_failing_returns_after_a_backoff(rt: DynRuntime) {
    for lease in [None, Some(secs(300))] {
        let fake = Fake::new(&rt, 1, lease).faults(|call, _, time| {
            (call == Call::Dead && time < secs(70)).then_some(Fault::Error)
        });
        let _ = serve_all(&fake, &fake.source(), MALFORMED).await;

        let mut outcomes = fake.outcomes(0);
        outcomes.dedup();
        assert_eq!(
            outcomes,
            [Call::Dead, Call::Retry(ms(50)), Call::Dead, Call::Retry(ms(100)), Call::Dead]
        );
    }
}
