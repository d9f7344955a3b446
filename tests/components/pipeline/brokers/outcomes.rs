//! Which reply a message gets.

use anyhow::anyhow;
use mtaio::monitor::Registry;
use mtaio::{GiveUp, RetryAfter};
use mtaio_runtime::DynRuntime;
use mtaio_test::{in_virtual_time, ms, on_every_runtime};

use super::fake::{Call, Fake, Fault};
use super::{LEASE, QUICK, Work, secs, serve_all, serve_until};

on_every_runtime! { seeds = 5;
    failures_are_retried_until_the_last_attempt,
    a_message_beyond_max_deliveries_is_set_aside_unprocessed,
    a_registry_exports_the_stats,
}

in_virtual_time! { seeds = 2;
    an_interruption_on_the_last_attempt_is_a_release,
    retry_after_extends_the_backoff_up_to_an_hour,
    memory_does_not_grow_with_the_backlog,
    a_backlog_beyond_max_deliveries_is_bounded_too,
}

const MIXED: Work = |message| match (message.id, message.attempt) {
    (0, 1) | (1, _) => (ms(1), Err(anyhow!("unavailable"))),
    (2, _) => (ms(1), Err(GiveUp::new("malformed").into())),
    _ => (ms(1), Ok(())),
};

async fn failures_are_retried_until_the_last_attempt(rt: DynRuntime) {
    let fake = Fake::new(&rt, 4, Some(secs(600)));
    let _ = serve_all(&fake, &fake.source(), MIXED).await;

    assert_eq!(fake.outcomes(0), [Call::Retry(ms(50)), Call::Done]);
    assert_eq!(fake.outcomes(1), [Call::Retry(ms(50)), Call::Retry(ms(100)), Call::Dead]);
    assert_eq!(fake.outcomes(2), [Call::Dead]);
    assert_eq!(fake.inserts(), [1, 0, 0, 1]);
    assert!(fake.state().entries[1].dead_letter.as_ref().unwrap().ends_with("unavailable"));
}

async fn a_message_beyond_max_deliveries_is_set_aside_unprocessed(rt: DynRuntime) {
    let fake = Fake::new(&rt, 2, None);
    fake.crashed(0, 13);
    fake.crashed(1, 12);
    let report = serve_all(&fake, &fake.source(), QUICK).await;

    assert_eq!((report.taken, fake.inserts()), (1, vec![0, 1]));
    let letter = fake.state().entries[0].dead_letter.clone().unwrap();
    assert!(letter.contains("delivered 14 times, but `max_deliveries` is 13"), "{letter}");
}

async fn a_registry_exports_the_stats(rt: DynRuntime) {
    let fake = Fake::new(&rt, 6, None);
    let source = fake.source();
    let registry = Registry::new();
    let watched = source.clone();
    registry.watch("orders", move || watched.stats()).unwrap();
    let _ = serve_all(&fake, &source, MIXED).await;

    let text = registry.render();
    for (name, value) in [("fetched", 9), ("finished", 4), ("retried", 3), ("dead", 2), ("lost", 0)]
    {
        let line = format!("mtaio_broker_{name}_total{{name=\"orders\"}} {value}\n");
        assert!(text.contains(&line), "{line} is not in {text}");
    }
}

async fn an_interruption_on_the_last_attempt_is_a_release(rt: DynRuntime) {
    let mut fake = Fake::new(&rt, 2, Some(LEASE)).faults(|call, id, time| {
        (call == Call::Working && id == Some(0) && time < secs(2)).then_some(Fault::GiveUp)
    });
    fake.insert_time = secs(3);
    let source = fake.builder().max_attempts(1).build(&rt).unwrap();
    let _ = serve_all(&fake, &source, QUICK).await;

    assert_eq!(fake.outcomes(0), [Call::Done]);
    assert_eq!(fake.outcomes(1), [Call::Release, Call::Done]);
    assert_eq!(source.stats().lost, 1);
}

async fn retry_after_extends_the_backoff_up_to_an_hour(rt: DynRuntime) {
    let fake = Fake::new(&rt, 2, None);
    let source = fake.source();
    let busy: Work = |message| {
        let delay = [secs(90), secs(u64::MAX)][message.id];
        (ms(1), Err(RetryAfter::new(delay, "busy").into()))
    };
    let _ = serve_until(&fake, &source, busy, &|| source.stats().retried == 2).await;

    assert_eq!(fake.outcomes(0), [Call::Retry(secs(90))]);
    assert_eq!(fake.outcomes(1), [Call::Retry(secs(3_600))]);
}

async fn memory_does_not_grow_with_the_backlog(rt: DynRuntime) {
    let fake = Fake::new(&rt, 2_000, Some(LEASE));
    let one_is_slow: Work = |message| (if message.id == 0 { secs(7) } else { ms(10) }, Ok(()));
    let _ = serve_all(&fake, &fake.source(), one_is_slow).await;

    assert_eq!(fake.inserts(), [1; 2_000]);
    assert!(fake.alive.most() <= 50, "{} messages in memory", fake.alive.most());
}

async fn a_backlog_beyond_max_deliveries_is_bounded_too(rt: DynRuntime) {
    let fake = Fake::new(&rt, 1_500, None)
        .faults(|call, _, _| (call == Call::Dead).then_some(Fault::Slow(secs(9))));
    (0..1_500).for_each(|id| fake.crashed(id, 4));
    let source = fake.builder().max_deliveries(4).build(&rt).unwrap();
    let _ = serve_all(&fake, &source, QUICK).await;

    assert_eq!(source.stats().dead, 1_500);
    assert!(fake.alive.most() <= 1_025, "{} messages in memory", fake.alive.most());
}
