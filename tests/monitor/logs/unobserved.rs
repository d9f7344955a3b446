//! Errors that nobody looks at are logged.

use std::convert::Infallible;

use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, EventEmitter, RuntimeExt, TaskExecutor};
use mtaio_sim::Sim;

use super::logged;
use crate::common::ms;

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
            (0..7).for_each(|_| executor.try_spawn("upload", fail(&())));
            rt.sleep(ms(1)).await;
        }
    });
    let line = "WARN [] a background task failed task=\"upload\" error=\"disk full\"";
    assert_eq!(lines, [1, 2, 4].map(|count| format!("{line} failures={count}")));
}

#[test]
fn a_discarded_result_is_pointed_out_once() {
    let (lines, _) = logged(async |rt: Sim| {
        let tasks = Supervisor::new(&rt, &CancellationToken::new());
        tasks.try_spawn_every("flat", ms(1), async || anyhow::Ok(7)).unwrap();
        tasks.try_spawn_every("sure", ms(1), async || anyhow::Ok(Ok::<_, Infallible>(7))).unwrap();
        tasks.try_spawn_every("nested", ms(1), async || anyhow::Ok(fail(&()).await)).unwrap();
        rt.sleep(ms(10)).await;
        tasks.run_until(fail(&()), ms(10)).await.unwrap();
    });
    assert_eq!(lines.len(), 2, "{lines:#?}");
    assert!(lines[0].contains("its errors are discarded method=\"try_spawn_every\""));
    assert!(lines[1].contains("its errors are discarded method=\"run_until\""));
}
