//! Errors that nobody looks at are logged.

use std::convert::Infallible;

use mtaio::event::AnyEvent;
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, EventEmitter, RuntimeExt, TaskExecutor};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::logged;

async fn fail<T>(_: &T) -> Result<(), &'static str> {
    Err("disk full")
}

#[test]
fn a_noisy_handler_neither_floods_the_log_nor_hides_another() {
    let (lines, _) = logged(async |_| {
        let emitter = EventEmitter::new();
        emitter.named::<u32>("noisy").filter(|_| true).on(fail::<u32>);
        emitter.named::<u32>("rare").on(fail::<u32>);
        for n in 0..1_000_u32 {
            emitter.emit_named("noisy", n).await;
        }
        emitter.emit_named("rare", 0_u32).await;
    });
    assert_eq!(lines.len(), 11, "{lines:#?}");
    assert!(lines[9].ends_with("failed: disk full\" failures=512"), "{lines:#?}");
    assert!(lines[10].starts_with("WARN [] an event handler failed event=\"rare\""));
}

#[test]
fn on_error_replaces_the_log_even_for_views_and_replays() {
    struct Saved;

    impl mtaio::event::Event for Saved {
        const NAME: &'static str = "saved";
    }

    let (sender, failures) = std::sync::mpsc::channel();
    let (lines, _) = logged(async |_| {
        let builder = EventEmitter::builder();
        let emitter =
            builder.on_error(move |_, failure| sender.send(failure.listener).unwrap()).build();
        emitter.keep_last("saved", 1).unwrap();
        let viewing = emitter.of::<Saved>().filter(|_| true).on(fail::<Saved>);
        emitter.emit(Saved).await;
        let (replaying, _) = emitter.on_replayed(fail::<Saved>).await;
        assert!(failures.try_iter().eq([viewing.id(), replaying.id()]));
    });
    assert_eq!(lines, [""; 0]);
}

#[test]
fn errors_of_background_tasks_are_logged_unless_there_is_a_hook() {
    let (lines, _) = logged(async |rt: Sim| {
        for executor in [TaskExecutor::new(&rt), TaskExecutor::new(&rt).on_failure(|_, _| {})] {
            (0..7).for_each(|_| executor.spawn_background("upload", fail(&())));
            rt.sleep(ms(1)).await;
        }
    });
    let line = "WARN [] a background task failed task=\"upload\" error=\"disk full\"";
    assert_eq!(lines, [1, 2, 4].map(|count| format!("{line} failures={count}")));
}

#[test]
fn a_task_that_is_spawned_during_a_drain_is_logged() {
    let ways: [fn(&TaskExecutor); 2] = [
        |executor| executor.spawn_background("receipt", fail(&())),
        |executor| executor.spawn_named("receipt", fail(&())).detach(),
    ];
    for spawn in ways {
        let (mut lines, _) = logged(async |rt: Sim| {
            let executor = TaskExecutor::new(&rt);
            for _ in 0..10 {
                let own = executor.clone();
                let order = rt.sleep(ms(5));
                executor.spawn_background("order", async move {
                    order.await;
                    spawn(&own);
                    Ok::<_, Infallible>(())
                });
            }
            assert_eq!(executor.shutdown(ms(10)).await.finished, 10);
        });

        lines.retain(|line| line.starts_with("WARN"));
        let line = "WARN [] a background task was dropped because its executor is shutting down";
        assert_eq!(lines, [1, 2, 4, 8].map(|n| format!("{line} task=\"receipt\" dropped={n}")));
    }
}

#[test]
fn a_supervised_task_that_comes_too_late_is_logged() {
    let (lines, _) = logged(async |rt: Sim| {
        let stop = CancellationToken::new();
        let tasks = Supervisor::new(&rt, &stop);
        stop.cancel();
        tasks.try_spawn_once("flush", fail(&()));
    });
    let line = "WARN [] a task was not started because the service is stopping task=\"flush\"";
    assert_eq!(lines, [line]);
}

#[test]
fn an_event_of_the_wrong_type_is_logged_at_a_bounded_rate() {
    let (lines, _) = logged(async |_| {
        // Neither the hook nor a listener for all events would notice the mistake.
        let emitter = EventEmitter::builder().on_error(|_, _| {}).build();
        emitter.all().on(async |_: &AnyEvent| {});
        emitter.named::<String>("order").on(async |_: &String| {});
        emitter.named::<u64>("refund").filter(|_| true).on(async |_: &u64| {});
        for _ in 0..1_000 {
            emitter.emit_named("order", "tea").await;
        }
        emitter.emit_named("refund", 4_u32).await;
    });
    let line = "WARN [] an event missed its listeners, which all expect another payload type";
    assert_eq!(lines.len(), 11, "{lines:#?}");
    assert_eq!(lines[9], format!("{line} event=\"order\" listeners=1 missed=512"));
    assert_eq!(lines[10], format!("{line} event=\"refund\" listeners=1 missed=1"));
}

#[test]
fn an_event_with_its_own_listener_or_with_none_is_not_logged() {
    let (lines, _) = logged(async |_| {
        let emitter = EventEmitter::new();
        emitter.emit_named("order", 1_u32).await;
        emitter.named::<String>("order").on(async |_: &String| {});
        let own = emitter.named::<u32>("order").on(async |_: &u32| {});
        assert_eq!(emitter.emit_named("order", 2_u32).await.other_types, 1);

        own.off().await;
        emitter.emit_named("order", 3_u32).await;
    });
    assert_eq!(lines.len(), 1, "only the last event should be logged: {lines:#?}");
}

#[test]
fn many_names_of_the_wrong_type_do_not_flood_the_log() {
    let (lines, _) = logged(async |_| {
        let emitter = EventEmitter::new();
        for n in 0..1_000 {
            emitter.named::<String>(format!("order.{n}")).on(async |_: &String| {});
            emitter.emit_named(format!("order.{n}"), "tea").await;
        }
    });
    assert_eq!(lines.len(), 110, "100 names should be counted separately, and the rest together");
}
