use std::sync::Arc;

use mtaio::EventEmitter;
use mtaio::cache::{Invalidate, TtlCache};
use mtaio::event::Listen;
use mtaio::queue::Latch;
use mtaio_threads::{Counter, check, on_threads, race};

#[test]
fn a_one_shot_listener_runs_once() {
    check(async |_| {
        let events = EventEmitter::new();
        events.named("tick").on_with(Listen::once(), async |_: &u32| {});

        let ran = on_threads([(); 3], async |()| events.emit_named("tick", 1_u32).await.ran);
        assert_eq!(ran.iter().sum::<usize>(), 1);
        Ok(())
    });
}

#[test]
fn no_call_starts_after_off() {
    check(async |_| {
        let events = EventEmitter::new();
        let removals = Counter::default();
        let seen = removals.clone();
        let listener = events.named("tick").on(async move |_: &u32| assert_eq!(seen.get(), 0));

        race!(on_threads([(); 2], async |()| events.emit_named("tick", 1_u32).await), {
            listener.off().await;
            removals.increment();
        });
        Ok(())
    });
}

#[test]
fn a_view_calls_each_handler_once_while_listeners_come_and_go() {
    check(async |_| {
        let events = EventEmitter::new();
        let view = events.named::<u32>("tick").filter(|_| true);

        on_threads([1_u32, 2], async |own| {
            let calls = [Counter::default(), Counter::default()];
            let seen = calls.clone();
            let _subscription = view.subscribe(async move |event: &u32| {
                let calls = seen[usize::from(*event == own)].increment();
                assert_eq!(calls, 1, "the handler should run once per event");
            });

            events.emit_named("tick", own).await;
            assert_eq!(calls[1].get(), 1, "a subscriber should get its own event");
        });
        Ok(())
    });
}

#[test]
fn dropping_the_last_emitter_ends_all_waits() {
    check(async |_| {
        let events = EventEmitter::new();
        let view = events.named::<u32>("tick").filter(|_| true);

        race!(
            on_threads([events.clone(), events], async |events| drop(events)),
            on_threads([(); 2], async |()| assert!(view.wait_for(|_| true).await.is_none())),
        );
        Ok(())
    });
}

#[test]
fn a_concurrent_emit_finishes_when_other_threads_wake_its_handlers() {
    check(async |_| {
        let events = EventEmitter::builder().concurrent().build();
        let latches = [(); 2].map(|()| Arc::new(Latch::new(1)));
        for latch in latches.clone() {
            events.named("tick").on(async move |_: &u32| latch.wait().await);
        }

        let (_, report) = race!(
            on_threads(latches, async |latch| latch.count_down()),
            events.emit_named("tick", 1_u32).await,
        );
        assert_eq!(report.ran, 2);
        Ok(())
    });
}

#[test]
fn overlapping_emits_see_a_listener_that_was_added_during_earlier_ones() {
    check(async |_| {
        let events = EventEmitter::new();
        let listen = || events.named("tick").on(async |_: &u32| {});
        let burst = || on_threads([(); 3], async |()| events.emit_named("tick", 1_u32).await.ran);
        listen();

        race!(burst(), listen());
        assert_eq!(burst(), [2; 3]);
        Ok(())
    });
}

#[test]
fn a_cache_removes_the_listeners_that_several_threads_have_added() {
    check(async |rt| {
        let events = EventEmitter::new();
        let cache = Arc::new(TtlCache::<u32, u32>::builder(8).build(&rt)?);

        on_threads([(); 2], async |()| {
            for _ in 0..3 {
                cache.invalidate_on(events.named::<u32>("tick"), |_| Invalidate::All);
            }
        });
        assert_eq!(events.stats().listeners, 6);

        drop(cache);
        assert_eq!(events.stats().listeners, 0);
        Ok(())
    });
}
