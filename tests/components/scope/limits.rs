//! Time limits of closing, in virtual time.

use std::future::pending;
use std::time::Duration;

use mtaio::scope::{CloseError, CloseFailure};
use mtaio::{Ambient, Instant, ResourceScope, Runtime, RuntimeExt};
use mtaio_sim::{Diagnosis, Explore, Sim};
use mtaio_test::{Bomb, first_seeds, in_virtual_time, lets_others_run, poll_once};

use crate::scope::probe::Journal;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn timed_out(errors: &[CloseError]) -> Vec<(&str, Duration)> {
    let limit = |error: &CloseError| match error.failure() {
        CloseFailure::TimedOut(limit) => *limit,
        other => panic!("expected a timeout, got: {other}"),
    };
    errors.iter().map(|error| (error.resource(), limit(error))).collect()
}

#[test]
fn without_a_limit_closing_takes_its_time() {
    Sim::run(0, |rt| async move {
        let outcome = ResourceScope::new(&rt).run(async |scope| {
            let day = Duration::from_hours(24);
            let own = rt.clone();
            scope.defer("slow", async move || own.sleep(day).await);
        });
        outcome.await.into_value().unwrap();
        assert_eq!(rt.now(), Instant::ZERO + Duration::from_hours(24));
    });
}

#[test]
fn without_a_limit_a_hung_close_waits_forever() {
    let hung = Sim::try_run(0, |rt| async move {
        let scope = ResourceScope::new(&rt);
        scope.defer("hangs", pending::<()>);
        scope.close().await
    });
    let failure = hung.unwrap_err();
    assert_eq!(failure.diagnosis(), Diagnosis::Deadlock);
}

#[test]
fn each_hang_halves_the_time_that_is_left() {
    Sim::explore(Explore::new(), |rt| async move {
        let journal = Journal::default();
        let scope = ResourceScope::new(&rt).close_within(ms(10)).unwrap();
        let outcome = scope.run(async |scope| {
            rt.sleep(ms(1_000)).await;
            scope.add("a", journal.thing("a").hangs());
            scope.add("b", journal.thing("b").hangs());
            scope.add("c", journal.thing("c"));
            scope.add("d", journal.thing("d").hangs());
        });
        let outcome = outcome.await;
        let quarter = Duration::from_micros(2_500);
        let expected = [("d", ms(5)), ("b", quarter), ("a", quarter)];
        assert_eq!(timed_out(&outcome.close_errors), expected);
        assert_eq!(journal.lines(), ["drop d", "close c", "drop b", "drop a"]);
        assert_eq!(rt.now(), Instant::ZERO + ms(1_010));
        assert!(outcome.close_errors[0].is_timed_out());
        let text = "`d` did not close: not done within 5ms";
        assert_eq!(outcome.close_errors[0].to_string(), text);
    });
}

async fn a_slow_flush_gets_half_of_the_time_however_many_resources_follow<R: Runtime>(rt: R) {
    for others in [2, 100] {
        let scope = ResourceScope::new(&rt).close_within(ms(30_000)).expect("valid limit");
        for _ in 0..others {
            let own = rt.clone();
            scope.defer("connection", async move || own.sleep(ms(100)).await);
        }
        let own = rt.clone();
        scope.defer("flush", async move || own.sleep(ms(14_000)).await);

        scope.close().await.expect("the flush should have 15 s");
    }
}

in_virtual_time!(a_slow_flush_gets_half_of_the_time_however_many_resources_follow);

#[test]
fn a_resource_always_gets_its_full_share() {
    Sim::explore(Explore::new().seeds(first_seeds(200)), |rt| async move {
        let limit = ms(64);
        let scope = ResourceScope::new(&rt).close_within(limit).unwrap();
        let draw = |_| ms(rt.entropy() % 40) + Duration::from_nanos(1);
        let needs = Vec::from_iter((0..=rt.entropy() % 7).map(draw));
        for &needed in &needs {
            let own = rt.clone();
            scope.defer("file", async move || own.sleep(needed).await);
        }

        let mut left = limit;
        let mut expected = Vec::new();
        for (others, &needed) in needs.iter().enumerate().rev() {
            let share = if others == 0 { left } else { left / 2 };
            expected.extend((needed > share).then_some(("file", share)));
            left -= needed.min(share);
        }

        let errors = scope.close().await.map_or_else(|errors| errors.into_vec(), |()| Vec::new());
        assert_eq!(timed_out(&errors), expected);
        assert_eq!(rt.now(), Instant::ZERO + (limit - left));
    });
}

#[test]
fn an_immediate_close_succeeds_with_no_time_left() {
    Sim::run(0, |rt| async move {
        let journal = Journal::default();
        let limit = Duration::from_nanos(2);
        let scope = ResourceScope::new(&rt).close_within(limit).unwrap();
        scope.add("a", journal.thing("a"));
        scope.add("b", journal.thing("b").hangs());
        scope.add("c", journal.thing("c").hangs());
        scope.add("d", journal.thing("d").hangs());
        let errors = scope.close().await.unwrap_err().into_vec();
        let nanos = Duration::from_nanos;
        assert_eq!(timed_out(&errors), [("d", nanos(1)), ("c", nanos(0)), ("b", nanos(0))]);
        assert_eq!(journal.lines(), ["drop d", "drop c", "drop b", "close a"]);
    });
}

#[test]
fn a_destructor_that_panics_when_the_time_is_up_is_contained() {
    Sim::run(0, |rt| async move {
        let journal = Journal::default();
        let scope = ResourceScope::new(&rt).close_within(ms(10)).unwrap();
        scope.add("a", journal.thing("a"));
        scope.add_with("b", Bomb("when dropped"), async |_bomb| pending::<()>().await);
        let errors = scope.close().await.unwrap_err().into_vec();
        assert_eq!(timed_out(&errors), [("b", ms(5))]);
        assert_eq!(journal.lines(), ["close a"]);
    });
}

#[test]
fn a_resource_may_have_a_limit_of_its_own() {
    Sim::run(0, |rt| async move {
        let journal = Journal::default();
        let scope = ResourceScope::new(&rt).close_within(ms(10)).unwrap();
        let outcome = scope.run(async |scope| {
            let _a = scope.add("a", journal.thing("a").hangs());
            let _b = scope.add("b", journal.thing("b").hangs()).close_within(ms(2))?;
            // A limit above the share has no effect.
            let _c = scope.add("c", journal.thing("c").hangs()).close_within(ms(60_000))?;
            Ok::<_, mtaio::ConfigError>(())
        });
        let outcome = outcome.await;
        assert_eq!(timed_out(&outcome.close_errors), [("c", ms(5)), ("b", ms(2)), ("a", ms(3))]);
        assert_eq!(rt.now(), Instant::ZERO + ms(10));
    });
}

#[test]
fn an_early_close_has_its_own_full_time_limit() {
    Sim::run(0, |rt| async move {
        let journal = Journal::default();
        let scope = ResourceScope::new(&rt).close_within(ms(10)).unwrap();
        let outcome = scope.run(async |scope| {
            let a = scope.add("a", journal.thing("a").hangs());
            scope.add("b", journal.thing("b").hangs());
            let c = scope.add("c", journal.thing("c").hangs()).close_within(ms(1)).unwrap();
            let errors = [a.close().await, c.close().await].map(|closed| closed.unwrap_err());
            assert_eq!(timed_out(&errors), [("a", ms(10)), ("c", ms(1))]);
            assert_eq!(journal.lines(), ["drop a", "drop c"]);
        });
        let outcome = outcome.await;
        assert_eq!(timed_out(&outcome.close_errors), [("b", ms(10))]);
        assert_eq!(rt.now(), Instant::ZERO + ms(21));
    });
}

#[test]
fn an_unfinished_early_close_continues_at_the_end() {
    Sim::run(0, |rt| async move {
        let scope = ResourceScope::new(&rt).close_within(ms(10)).unwrap();
        let outcome = scope.run(async |scope| {
            let own = rt.clone();
            let slow = scope.defer("slow", async move || own.sleep(ms(8)).await);
            let mut closing = Box::pin(slow.close());
            assert!(poll_once(&mut closing).await.is_pending());
            rt.sleep(ms(5)).await;
        });
        outcome.await.into_value().unwrap();
        assert_eq!(rt.now(), Instant::ZERO + ms(8));
    });
}

#[test]
fn a_closing_inherits_its_callers_span() {
    Sim::run(0, |rt| async move {
        let mark = std::num::NonZeroU64::new(7);
        let marked = Ambient::empty().with_mark(mark);
        let look = async move || assert_eq!(Ambient::current().mark(), mark);
        let scope = ResourceScope::new(&rt);
        scope.defer("awaited", look);
        marked.clone().attach(scope.close()).await.unwrap();
        let abandoned = ResourceScope::new(&rt);
        abandoned.defer("abandoned", look);
        marked.enter(|| drop(abandoned));
    });
}

#[test]
fn scopes_that_never_wait_still_yield() {
    Sim::run(0, |rt| async move {
        let closes = async { while ResourceScope::new(&rt).close().await.is_ok() {} };
        lets_others_run(&rt, closes).await;
        let scope = ResourceScope::new(&rt);
        let closes = async { while scope.defer("at once", async || ()).close().await.is_ok() {} };
        lets_others_run(&rt, closes).await;
        scope.close().await.unwrap();
    });
}

#[test]
fn the_deadline_of_the_caller_does_not_count() {
    Sim::run(0, |rt| async move {
        let seen = |what| {
            assert_eq!(Ambient::current().deadline(), None, "{what}");
            async move { assert_eq!(Ambient::current().deadline(), None, "{what}") }
        };
        let deadline = Instant::ZERO + ms(1);
        let scope = ResourceScope::new(&rt);
        let run = scope.run(async |scope| {
            assert_eq!(Ambient::current().deadline(), Some(deadline));
            scope.defer("in the end", move || seen("in the end"));
            scope.defer("early", move || seen("early")).close().await.unwrap();
            assert_eq!(Ambient::current().deadline(), Some(deadline));
        });
        let outcome = Ambient::empty().with_deadline(deadline).attach(run).await;
        outcome.into_value().unwrap();
    });
}

#[test]
fn invalid_limits_are_rejected() {
    Sim::run(0, |rt| async move {
        for wrong in [Duration::ZERO, Duration::MAX] {
            let refused = ResourceScope::new(&rt).close_within(wrong).unwrap_err();
            assert_eq!(refused.field(), "close_within");
            let journal = Journal::default();
            let outcome = ResourceScope::new(&rt).run(async |scope| {
                scope.add("a", journal.thing("a")).close_within(wrong).map(drop)
            });
            let refused = outcome.await.body.unwrap().unwrap_err();
            assert_eq!(refused.field(), "close_within");
            assert_eq!(journal.lines(), ["close a"], "the resource should still be closed");
        }
    });
}
