//! Deadlines on every runtime: what inherits them, when waits end, and the errors they return.

use std::assert_matches;
use std::future::{pending, ready};
use std::pin::pin;
use std::time::Duration;

use mtaio::queue::Queue;
use mtaio::time::{
    Deadline, Elapsed, Step, TimeLimit, Timeouts, cascade, sleep, sleep_until, timeout,
    until_deadline,
};
use mtaio::{Ambient, Instant, Runtime, RuntimeExt, TaskName};
use mtaio_test::{
    Counts, Gate, Held, LONG, Probe, in_virtual_time, lets_others_run, on_every_runtime, poll_once,
};

use crate::time::{HOUR, ms};

on_every_runtime!(
    seeds = 20;
    a_timely_future_returns_its_value,
    a_spawned_task_inherits_it_and_its_waits_end_with_it,
    a_detached_future_inherits_nothing,
    a_passed_deadline_ends_only_pending_futures,
    the_future_is_dropped_before_the_error_is_returned,
    an_infinite_deadline_is_none,
    without_a_deadline_the_runtime_is_never_called,
    an_owned_scope_can_be_spawned,
    timeouts_are_counted,
    a_dropped_scope_drops_all,
    a_sleep_keeps_the_deadline_of_its_call,
    waits_after_the_deadline_still_yield,
);

// In real time, the deadline can pass between the polls of the inner and the outer timer.
in_virtual_time!(
    seeds = 20;
    a_deadline_error_has_its_name,
    the_time_counts_from_creation,
    the_tighter_of_two_nested_deadlines_wins,
    a_deadline_is_visible_only_inside_its_scope,
    each_nested_scope_makes_one_timer,
);

async fn a_timely_future_returns_its_value<R: Runtime>(rt: R) {
    let deadline = Deadline::after(&rt, LONG);
    assert_eq!(deadline.run(&rt, ready(1)).await, Ok(1));
    let slow = async {
        rt.yield_now().await;
        rt.sleep(ms(3)).await;
        2
    };
    assert_eq!(deadline.run(&rt, slow).await, Ok(2));
    assert_eq!(until_deadline(&rt, ready(3)).await, Ok(3));
}

async fn a_deadline_error_has_its_name<R: Runtime>(rt: R) {
    let start = rt.now();
    let plain = Deadline::after(&rt, ms(5)).run(&rt, pending::<()>()).await;
    let plain = plain.expect_err("should time out");
    assert_eq!((plain.by(), plain.limit()), (TimeLimit::Deadline(None), ms(5)));
    assert!(plain.waited() >= ms(5) && plain.waited() <= rt.now() - start);
    assert!(!plain.is_inherited());
    let told = plain.to_string();
    assert_eq!(told, format!("not done by the deadline, after {:?}", plain.waited()));

    let named = Deadline::after(&rt, ms(5)).named("order");
    let elapsed = named.run(&rt, pending::<()>()).await.expect_err("should time out");
    assert_eq!(elapsed.by(), TimeLimit::Deadline(Some("order")));
    assert!(elapsed.to_string().starts_with("not done by the deadline `order`, after "));

    let named = Deadline::after(&rt, ms(5)).named("order");
    let inner = named.run(&rt, async { timeout(&rt, HOUR, pending::<()>()).await }).await;
    let inner = inner.expect("the inner timeout should fire first").expect_err("should time out");
    assert_eq!(inner.by(), TimeLimit::Inherited(Some("order")));
    assert!(inner.is_inherited() && inner.limit() <= ms(5));
    let told = inner.to_string();
    assert!(told.starts_with("not done by the inherited deadline `order`, after "), "{told}");
}

async fn the_time_counts_from_creation<R: Runtime>(rt: R) {
    let deadline = Deadline::after(&rt, ms(40));
    rt.sleep(ms(30)).await;
    let (begun, left) = (rt.now(), deadline.remaining(&rt));
    assert!(left <= ms(10));
    let elapsed = deadline.run(&rt, pending::<()>()).await.expect_err("should time out");
    assert!(rt.now() >= deadline.instant());
    assert_eq!(elapsed.limit(), ms(40));
    assert!(
        elapsed.waited() >= ms(40),
        "{:?} should include the time before the first poll",
        elapsed.waited()
    );
    assert!(deadline.has_passed(&rt) && deadline.remaining(&rt) == Duration::ZERO);

    // A wait that inherits the deadline has the time that is left.
    let at = Deadline::at(rt.now() + ms(5));
    let inner = at.run(&rt, async { until_deadline(&rt, pending::<()>()).await }).await;
    let inner = inner.expect("the inner timeout should fire first").expect_err("should time out");
    assert!(inner.limit() <= ms(5) && inner.waited() <= rt.now() - begun);
}

async fn a_deadline_is_visible_only_inside_its_scope<R: Runtime>(rt: R) {
    let outer = Deadline::after(&rt, HOUR).named("outer");
    assert_eq!(Deadline::current(), None);
    let seen = outer.run(&rt, async {
        let before = Deadline::current().map(|deadline| (deadline.instant(), deadline.name()));
        let inner = Deadline::after(&rt, ms(500)).named("inner");
        let within = inner.run(&rt, async {
            rt.yield_now().await;
            Deadline::current().map(|deadline| (deadline.instant(), deadline.name()))
        });
        let within = within.await.expect("should finish in time");
        assert_eq!(within, Some((inner.instant(), Some("inner"))));
        let after = Deadline::current().map(|deadline| (deadline.instant(), deadline.name()));
        (before, after)
    });
    let expected = Some((outer.instant(), Some("outer")));
    assert_eq!(seen.await, Ok((expected, expected)));
    assert_eq!(Deadline::current(), None);
}

async fn a_spawned_task_inherits_it_and_its_waits_end_with_it<R: Runtime>(rt: R) {
    let (inner, queue) = (rt.clone(), Queue::<u8>::bounded(1).expect("valid capacity"));
    let child = async {
        let task = rt.spawn(async move {
            let grandchild = inner.spawn({
                let rt = inner.clone();
                async move { sleep(&rt, HOUR).await }
            });
            let got = until_deadline(&inner, queue.get()).await.map(|_| ());
            let slept = sleep_until(&inner, inner.now() + HOUR).await;
            let waited = timeout(&inner, None, pending::<()>()).await;
            [got, slept, waited, grandchild.await.expect("the task should finish")]
        });
        // The scope is over when the task is awaited.
        Some(task)
    };
    let task = Deadline::after(&rt, ms(20)).named("family").run(&rt, child).await;
    for ended in task
        .expect("the call should return immediately")
        .expect("the task should finish")
        .await
        .expect("the task should finish")
    {
        let by = ended.map_err(|elapsed: Elapsed| elapsed.by());
        assert_eq!(by, Err(TimeLimit::Inherited(Some("family"))));
    }
}

async fn a_detached_future_inherits_nothing<R: Runtime>(rt: R) {
    let (seen, go_on, ended) = (Gate::default(), Gate::default(), Gate::default());
    let bare = {
        let (seen, go_on, ended) = (seen.clone(), go_on.clone(), ended.clone());
        async move {
            assert_eq!(Deadline::current(), None);
            seen.open();
            go_on.passed().await;
            assert_eq!(Deadline::current(), None);
            ended.open();
        }
    };
    let scope = async {
        rt.spawn_detached(TaskName::new("bare"), bare);
        seen.passed().await;
    };
    Deadline::after(&rt, LONG).run(&rt, scope).await.expect("should finish in time");
    go_on.open();
    ended.passed().await;
}

async fn the_tighter_of_two_nested_deadlines_wins<R: Runtime>(rt: R) {
    let [tight, loose] = [ms(50), HOUR].map(|limit| move |rt: &R| Deadline::after(rt, limit));
    let outer = tight(&rt).named("tight").run(&rt, loose(&rt).run(&rt, pending::<()>())).await;
    let by = outer.expect("the inner timeout should fire first").map_err(|elapsed| elapsed.by());
    assert_eq!(by, Err(TimeLimit::Inherited(Some("tight"))));

    let inner = loose(&rt).run(&rt, tight(&rt).named("tight").run(&rt, pending::<()>())).await;
    let by = inner.expect("should finish in time").map_err(|elapsed| elapsed.by());
    assert_eq!(by, Err(TimeLimit::Deadline(Some("tight"))));

    let stubborn = async {
        let _ = loose(&rt).run(&rt, pending::<()>()).await;
        pending::<()>().await;
    };
    let by = tight(&rt).run(&rt, stubborn).await.map_err(|elapsed| elapsed.by());
    assert_eq!(by, Err(TimeLimit::Deadline(None)), "the outer deadline should end the work");
}

async fn a_passed_deadline_ends_only_pending_futures<R: Runtime>(rt: R) {
    for passed in [Deadline::at(rt.now()), Deadline::at(Instant::ZERO)] {
        assert_eq!(passed.run(&rt, ready(7)).await, Ok(7));
        let start = rt.now();
        passed.run(&rt, pending::<()>()).await.expect_err("should time out");
        let slept = passed.run(&rt, async { sleep(&rt, HOUR).await }).await;
        assert_matches!(slept, Ok(Err(_)) | Err(_));
        assert!(rt.now() - start < LONG);
    }
}

async fn the_future_is_dropped_before_the_error_is_returned<R: Runtime>(rt: R) {
    let (held, dropped) = Held::new();
    let work = async move {
        let _held = held;
        pending::<()>().await;
    };
    let mut scope = Box::pin(Deadline::after(&rt, ms(2)).run(&rt, work));
    scope.as_mut().await.expect_err("should time out");
    assert!(dropped());
}

async fn an_infinite_deadline_is_none<R: Runtime>(rt: R) {
    let probe = Probe::new(&rt);
    for never in [Deadline::at(Instant::MAX), Deadline::after(&rt, Duration::MAX)] {
        let seen = never.run(&probe, async {
            rt.yield_now().await;
            Deadline::current()
        });
        assert_eq!(seen.await, Ok(None));
    }
    assert_eq!(probe.counts().sleep, 0);
}

async fn without_a_deadline_the_runtime_is_never_called<R: Runtime>(rt: R) {
    let probe = Probe::new(&rt);
    assert_eq!(until_deadline(&probe, rt.yield_now()).await, Ok(()));
    assert_eq!(timeout(&probe, None, rt.yield_now()).await, Ok(()));
    assert_eq!(probe.counts(), Counts::default());
}

async fn each_nested_scope_makes_one_timer<R: Runtime>(rt: R) {
    for limits in [[3, 2, 1], [1, 2, 3], [2, 3, 1], [1, 1, 1]] {
        let probe = Probe::new(&rt);
        let [a, b, c] = limits.map(|limit| Deadline::after(&probe, HOUR * limit));
        let wait = async {
            for _ in 0..3 {
                rt.yield_now().await;
            }
        };
        let all = a.run(&probe, b.run(&probe, c.run(&probe, wait)));
        assert_eq!(all.await, Ok(Ok(Ok(()))));
        assert_eq!(probe.counts(), Counts { now: 3, sleep: 3, ..Counts::default() }, "{limits:?}");
    }
    // The outer scope keeps its timer while one inner scope follows another.
    let probe = Probe::new(&rt);
    let both = async {
        for _ in 0..2 {
            let inner = Deadline::after(&probe, ms(500)).run(&probe, rt.yield_now());
            inner.await.expect("should finish in time");
        }
    };
    Deadline::after(&probe, HOUR).run(&probe, both).await.expect("should finish in time");
    assert_eq!(probe.counts().sleep, 3);
}

async fn an_owned_scope_can_be_spawned<R: Runtime>(rt: R) {
    let deadline = Deadline::after(&rt, ms(5)).named("own");
    let late = rt.spawn(deadline.run(&rt, pending::<()>()).into_owned());
    assert_matches!(late.await, Ok(Err(elapsed)) if elapsed.limit() == ms(5));
    let inherits = Ambient::current()
        .with_named_deadline(rt.now() + ms(3), Some("given"))
        .enter(|| rt.spawn(until_deadline(&rt, pending::<()>()).into_owned()));
    let by = inherits.await.expect("the task should finish").map_err(|elapsed| elapsed.by());
    assert_eq!(by, Err(TimeLimit::Inherited(Some("given"))));
}

async fn timeouts_are_counted<R: Runtime>(rt: R) {
    let timeouts = Timeouts::new(&rt).default(ms(5)).expect("valid limit");
    let clone = timeouts.clone();
    assert_eq!(timeouts.run(ready(1)).await, Ok(1));
    clone.run(pending::<()>()).await.expect_err("should time out");
    clone.run_with(ms(1), pending::<()>()).await.expect_err("should time out");
    assert_eq!(timeouts.run_with(None, rt.sleep(ms(10))).await, Ok(()));
    drop(timeouts.run(pending::<()>()));
    let mut begun = pin!(timeouts.run_with(HOUR, pending::<()>()));
    assert!(poll_once(&mut begun).await.is_pending());
    assert!(poll_once(&mut begun).await.is_pending());
    assert_eq!((timeouts.stats().run, timeouts.stats().elapsed), (5, 2));

    for refused in [Duration::ZERO, Duration::MAX] {
        let error =
            Timeouts::new(&rt).default(refused).expect_err("the setting should be rejected");
        assert_eq!((error.field(), error.value()), ("default", &*format!("{refused:?}")));
    }
}

async fn a_dropped_scope_drops_all<R: Runtime>(rt: R) {
    let (held, dropped) = Held::new();
    let inner = async {
        let _held = held;
        Deadline::after(&rt, HOUR).run(&rt, pending::<()>()).await
    };
    let mut scope = Box::pin(Deadline::after(&rt, HOUR).run(&rt, inner));
    assert!(poll_once(&mut scope).await.is_pending());
    // A simulation whose scenario leaves a timer behind is a failure.
    drop(scope);
    assert!(dropped());
}

async fn a_sleep_keeps_the_deadline_of_its_call<R: Runtime>(rt: R) {
    // Called outside the scope, it inherits no deadline, so the scope itself times out.
    let scope = Deadline::after(&rt, ms(2)).named("scope");
    let elapsed = scope.run(&rt, sleep(&rt, HOUR)).await.expect_err("should time out");
    assert_eq!(elapsed.by(), TimeLimit::Deadline(Some("scope")));

    let passed = Ambient::current().with_deadline(rt.now());
    let slept = passed.enter(|| sleep(&rt, HOUR)).await;
    assert!(slept.expect_err("should time out").is_inherited());
}

/// They end immediately, so a loop that ignores their errors would monopolize the thread.
async fn waits_after_the_deadline_still_yield<R: Runtime>(rt: R) {
    let passed = Ambient::current().with_deadline(rt.now());
    let sleeps = async { while sleep(&rt, HOUR).await.is_err() {} };
    lets_others_run(&rt, passed.clone().attach(sleeps)).await;
    let waits = async { while timeout(&rt, HOUR, pending::<()>()).await.is_err() {} };
    lets_others_run(&rt, passed.clone().attach(waits)).await;
    let once = || cascade(&rt, [HOUR], async |_: Step| Ok::<_, ()>(())).expect("valid limit");
    let cascades = async { while once().await.is_err() {} };
    lets_others_run(&rt, passed.attach(cascades)).await;
}
