//! Errors and panics, and how they are reported.

use std::sync::Arc;
use std::time::Duration;

use mtaio::batch::Debouncer;
use mtaio::monitor::{Page, Registry};
use mtaio::time::Backoff;
use mtaio::{GiveUp, RetryAfter, Runtime, RuntimeExt, with_causes};
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::{Bomb, Host, LONG, TokioPaused, in_virtual_time, ms};

use super::{Log, SECOND};

async fn delays_grow_follow_retry_after_and_restart_at_a_flush<R: Runtime>(rt: R) {
    let begun = rt.now();
    let starts = Log::new();
    let (clock, log) = (rt.clone(), starts.clone());
    let builder = Debouncer::builder(&rt, SECOND, None).backoff(Backoff::exponential(SECOND));
    let debouncer =
        builder.build(async move |_: (u32, u32)| match log.push((clock.now() - begun).as_secs()) {
            3 => Err(RetryAfter::new(20 * SECOND, "busy").into()),
            4 => Err(RetryAfter::new(Duration::MAX, "busy").into()),
            8 => Ok(()),
            _ => Err(anyhow::anyhow!("down")),
        });
    let debouncer = debouncer.unwrap();

    debouncer.put(1, 1).unwrap();
    rt.sleep(3_630 * SECOND).await;
    assert_eq!(debouncer.flush(LONG).await, [0_u32; 0]);
    assert_eq!(starts.all(), [1, 2, 4, 24, 3_624, 3_630, 3_631, 3_633]);
}

async fn a_shutdown_retries_until_its_limit<R: Runtime>(rt: R) {
    for (outage, unsaved) in [(ms(50), &[][..]), (10 * LONG, &[(1, 1)])] {
        let begun = rt.now();
        let clock = rt.clone();
        let save = async move |_: (u32, u32)| {
            if clock.now() < begun + outage { Err("down") } else { Ok(()) }
        };
        let debouncer = Debouncer::builder(&rt, SECOND, None).build(save).unwrap();
        debouncer.put(1, 1).unwrap();

        assert_eq!(debouncer.shutdown(LONG).await, unsaved);
        assert_eq!(rt.now() - begun >= LONG, !unsaved.is_empty());
        assert!(debouncer.stats().calls > 1);
    }
}

async fn a_server_can_ask_for_half_an_hour<R: Runtime>(rt: R) {
    let busy = async |_: (u32, u32)| Err(RetryAfter::new(1_800 * SECOND, "busy"));
    let debouncer = Debouncer::builder(&rt, SECOND, None).build(busy).unwrap();
    debouncer.put(1, 1).unwrap();

    rt.sleep(1_800 * SECOND).await;
    assert_eq!(debouncer.stats().calls, 1);
    rt.sleep(2 * SECOND).await;
    assert_eq!(debouncer.stats().calls, 2);
    assert_eq!(debouncer.shutdown(SECOND).await, [(1, 1)]);
}

async fn an_outage_is_a_problem_on_the_page<R: Runtime>(rt: R) {
    let fail = async |_: (u32, u32)| Err("down");
    let builder = Debouncer::builder(&rt, LONG, None).backoff(Backoff::constant(LONG));
    let debouncer = builder.max_keys(1).build(fail).unwrap();
    let registry = Registry::new();
    let watched = debouncer.clone();
    registry.watch("autosave", move || watched.stats()).unwrap();
    let page = Page::new(&rt, "editor", &registry);
    assert!(page.problems().is_empty());

    debouncer.put(1, 1).unwrap();
    debouncer.put(1, 2).unwrap();
    assert!(debouncer.put(2, 1).is_err());
    assert_eq!(debouncer.shutdown(SECOND).await, [(1, 2)]);
    rt.sleep(LONG).await;

    let problems: Vec<_> = page.problems().iter().map(ToString::to_string).collect();
    assert_eq!(problems, ["autosave rejects values: 1", "autosave fails to save: 1"]);
    let metrics = registry.render();
    for (name, value) in [
        ("unsaved", 1),
        ("puts_total", 3),
        ("rejected_total", 1),
        ("calls_total", 1),
        ("failed_total", 1),
        ("gave_up_total", 0),
    ] {
        let line = format!("mtaio_debouncer_{name}{{name=\"autosave\"}} {value}\n");
        assert!(metrics.contains(&line), "{metrics}");
    }
}

in_virtual_time!(
    seeds = 2;
    delays_grow_follow_retry_after_and_restart_at_a_flush,
    a_shutdown_retries_until_its_limit,
    a_server_can_ask_for_half_an_hour,
    an_outage_is_a_problem_on_the_page,
);

#[test]
fn panics_in_the_function_the_hook_and_a_destructor_are_survived() {
    TokioPaused::run(async |rt| {
        let errors = Log::new();
        let reported = errors.clone();
        let calls = Log::new();
        let debouncer = Debouncer::<u32, Arc<Option<Bomb>>>::builder(&rt, SECOND, None)
            .backoff(Backoff::constant(ms(1)))
            .on_error(move |key, error| {
                reported.push(format!("{key}: {}", with_causes(error)));
                panic!("in the hook");
            })
            .build(move |_| {
                let call = calls.push(());
                assert!(call != 1, "before the future");
                async move {
                    assert!(call != 2, "in the future");
                    anyhow::Ok(())
                }
            })
            .unwrap();

        debouncer.put(7, Arc::new(Some(Bomb("in the destructor")))).unwrap();
        assert_eq!(debouncer.flush(LONG).await, [0_u32; 0]);
        let expected = ["before the future", "in the future"];
        assert_eq!(
            errors.all(),
            expected.map(|at| format!("7: the debounced function panicked: {at}"))
        );

        debouncer.put(7, Arc::new(None)).unwrap();
        assert!(debouncer.shutdown(LONG).await.is_empty());
        assert_eq!(debouncer.stats().calls, 4);
    });
}

#[test]
fn failures_and_lost_values_are_logged() {
    let recorder = Recorder::warnings();
    let _guard = set_subscriber(recorder.clone());
    TokioPaused::run(async |rt| {
        let calls = Log::new();
        let save = async move |_: (u32, u32)| match calls.push(()) {
            ..6 => Err::<(), _>(anyhow::anyhow!("refused").context("not saved")),
            _ => Err(GiveUp::new("deleted").into()),
        };
        let builder = Debouncer::builder(&rt, SECOND, None).backoff(Backoff::constant(ms(1)));
        let debouncer = builder.clone().on_error(|_, _| {}).build(save.clone()).unwrap();
        debouncer.put(1, 1).unwrap();
        assert_eq!(debouncer.flush(LONG).await, [1]);
        debouncer.put(2, 2).unwrap();

        // The values that a shutdown returns are not lost.
        let closed = builder.build(save).unwrap();
        closed.put(3, 3).unwrap();
        assert_eq!(closed.shutdown(Duration::ZERO).await.len(), 1);
    });

    let lines: Vec<_> = recorder.events().iter().map(|event| event.line(event.target)).collect();
    let failed = |attempt| {
        let fields = format!("attempt={attempt} error=\"not saved: refused\"");
        format!("mtaio::batch message=a debounced call failed {fields}")
    };
    assert_eq!(lines[..3], [1, 2, 4].map(failed));
    assert!(lines[3].ends_with("permanently and will not be retried attempt=6 error=\"deleted\""));
    let lost: Vec<_> = lines.iter().filter(|line| line.contains("unsaved values")).collect();
    assert!(lost.len() == 1 && lost[0].ends_with("keys=2"), "{lines:?}");
}

#[test]
fn an_invalid_backoff_is_rejected() {
    TokioPaused::run(async |rt| {
        let builder =
            Debouncer::builder(&rt, SECOND, None).backoff(Backoff::exponential(Duration::ZERO));
        let error = builder.build(async |_: (u32, u32)| anyhow::Ok(())).unwrap_err();
        assert_eq!(error.field(), "first");
    });
}
