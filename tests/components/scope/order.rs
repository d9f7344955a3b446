//! The order of closing.

use std::mem;

use mtaio::{ResourceScope, Runtime, RuntimeExt};
use mtaio_test::{on_every_runtime, poll_once};

use crate::scope::probe::{Journal, Thing};

on_every_runtime!(
    resources_close_in_reverse_order,
    a_guard_dropped_early_keeps_its_place,
    an_early_close_happens_immediately_and_once,
    a_released_resource_is_not_closed,
    a_replacement_takes_the_place,
    a_guard_dereferences_to_its_resource,
    deferred_actions_run_in_order,
    a_deferred_action_can_run_early_or_be_cancelled,
    nothing_is_closed_before_the_body_is_dropped,
    many_resources,
    a_scope_can_be_kept,
    a_scope_can_be_a_resource,
    a_shared_resource_is_closed_by_its_last_owner,
);

async fn resources_close_in_reverse_order<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        let _a = scope.add("a", journal.thing("a"));
        rt.yield_now().await;
        scope.add("b", journal.thing("b"));
        let thing = journal.thing("c");
        let _c = scope.add_with("c", (thing, 7), async |(thing, number)| {
            assert_eq!(number, 7);
            mtaio::scope::AsyncClose::close(thing).await
        });
        rt.yield_now().await;
        assert_eq!((scope.len(), scope.is_empty()), (3, false));
        journal.note("done");
        42
    });
    assert_eq!(outcome.await.into_value().expect("the scope should close cleanly"), 42);
    assert_eq!(journal.lines(), ["done", "close c", "close b", "close a"]);
}

async fn a_guard_dropped_early_keeps_its_place<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        let a = scope.add("a", journal.thing("a"));
        let b = scope.add("b", journal.thing("b"));
        drop(a);
        rt.yield_now().await;
        let c = scope.add("c", journal.thing("c"));
        drop((c, b));
        assert!(journal.lines().is_empty());
    });
    outcome.await.into_value().expect("the scope should close cleanly");
    assert_eq!(journal.lines(), ["close c", "close b", "close a"]);
}

async fn an_early_close_happens_immediately_and_once<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        let a = scope.add("a", journal.thing("a"));
        let b = scope.add("b", journal.thing("b").fails());
        let c = scope.add("c", journal.thing("c").panics());
        scope.add("d", journal.thing("d"));
        a.close().await.expect("`close` should succeed");
        journal.note("now b");
        let failed = b.close().await.expect_err("closing should fail");
        assert_eq!(failed.to_string(), "`b` did not close: b refuses");
        let panicked = c.close().await.expect_err("expected a panic");
        assert!(panicked.is_panicked() && panicked.resource() == "c", "{panicked}");
        assert_eq!(scope.len(), 1);
    });
    let outcome = outcome.await;
    assert!(
        outcome.close_errors.is_empty(),
        "only the early `close` should return the error: {outcome:?}"
    );
    assert_eq!(journal.lines(), ["close a", "now b", "fail b", "drop c", "close d"]);
}

async fn a_released_resource_is_not_closed<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        let a = scope.add("a", journal.thing("a"));
        scope.add("b", journal.thing("b"));
        let a = a.release();
        assert_eq!(scope.len(), 1);
        a
    });
    let a = outcome.await.into_value().expect("the scope should close cleanly");
    assert_eq!(journal.lines(), ["close b"]);
    assert_eq!(a.name, "a");
    drop(a);
    assert_eq!(journal.lines(), ["close b", "drop a"]);
}

async fn a_replacement_takes_the_place<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        let mut a = scope.add("a", journal.thing("a1"));
        let mut b = scope.add("b", journal.thing("b1"));
        let _c = scope.add("c", journal.thing("c"));
        a.replace(journal.thing("a2").fails()).await.expect("`replace` should succeed");
        assert_eq!(a.name, "a2");
        // The new resource is in place, and the old one is not closed yet.
        let mut replacing = b.replace_with(journal.thing("b2"), async |b: Thing| {
            b.fails(); // And the guard is dropped.
        });
        assert_eq!(b.name, "b2");
        assert!(poll_once(&mut replacing).await.is_ready());
        drop(replacing);
        // This future is never polled, so the scope closes the resource.
        drop(b.replace(journal.thing("b3")));
        assert_eq!(scope.len(), 4);
        let back = a.replace(journal.thing("a3")).await.expect_err("closing should fail");
        assert_eq!(back.resource(), "a");
    });
    outcome.await.into_value().expect("the scope should close cleanly");
    let expected =
        ["close a1", "close b1", "fail a2", "drop b2", "close c", "close b3", "close a3"];
    assert_eq!(journal.lines(), expected);
}

async fn a_guard_dereferences_to_its_resource<R: Runtime>(rt: R) {
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        let mut list = scope.add_with("list", vec![1], async |list: Vec<i32>| {
            if list == [7, 8] { Ok(()) } else { Err(format!("it is {list:?}")) }
        });
        list.push(2);
        assert_eq!(format!("{list:?}"), "Scoped([1, 2])");
        assert_eq!(mem::replace(&mut *list, vec![7]), [1, 2]);
        rt.yield_now().await;
        list.push(8);
        list.len()
    });
    assert_eq!(outcome.await.into_value().expect("the scope should close cleanly"), 2);
}

async fn deferred_actions_run_in_order<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        let (early, late) = (journal.clone(), journal.clone());
        scope.defer("early", async move || early.note("early"));
        scope.add("a", journal.thing("a"));
        let rt = rt.clone();
        scope.defer("late", async move || {
            rt.yield_now().await;
            late.note("late");
            Err("it was in vain")
        });
        journal.note("done");
    });
    let outcome = outcome.await;
    assert_eq!(journal.lines(), ["done", "late", "close a", "early"]);
    assert_eq!(outcome.close_errors.len(), 1);
    assert_eq!(outcome.close_errors[0].to_string(), "`late` did not close: it was in vain");
}

async fn a_deferred_action_can_run_early_or_be_cancelled<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        let defer = |name: &'static str| {
            let journal = journal.clone();
            scope.defer(name, async move || journal.note(name))
        };
        let (a, b, _c) = (defer("a"), defer("b"), defer("c"));
        b.release();
        a.close().await.expect("`close` should succeed");
        journal.note("done");
    });
    outcome.await.into_value().expect("the scope should close cleanly");
    assert_eq!(journal.lines(), ["a", "done", "c"]);
}

async fn nothing_is_closed_before_the_body_is_dropped<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let captured = journal.thing("what the body captured");
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        scope.add("a", journal.thing("a"));
        let local = journal.thing("what the body made");
        rt.yield_now().await;
        let _moved = captured;
        drop(local);
    });
    outcome.await.into_value().expect("the scope should close cleanly");
    let expected = ["drop what the body made", "drop what the body captured", "close a"];
    assert_eq!(journal.lines(), expected);
}

async fn many_resources<R: Runtime>(rt: R) {
    const MANY: usize = 300;
    let closed = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        let mut guards = Vec::new();
        for n in 0..MANY {
            let closed = std::sync::Arc::clone(&closed);
            let close =
                async move |n| closed.lock().expect("the lock should not be poisoned").push(n);
            guards.push(scope.add_with("one of many", n, close));
        }
        // Every third guard ends early, and every sixth is released.
        for (n, guard) in guards.into_iter().enumerate() {
            match n % 6 {
                0 => guard.close().await.expect("`close` should succeed"),
                3 => assert_eq!(guard.release(), n),
                _ => assert_eq!(*guard, n),
            }
        }
        assert_eq!(scope.len(), MANY / 3 * 2);
    });
    outcome.await.into_value().expect("the scope should close cleanly");
    let early = (0..MANY).filter(|n| n % 6 == 0);
    let late = (0..MANY).rev().filter(|n| n % 3 != 0);
    let expected: Vec<_> = early.chain(late).collect();
    assert_eq!(*closed.lock().expect("the lock should not be poisoned"), expected);
}

/// A long-lived service that adds resources at any time and closes them at its end.
struct ManagedResources {
    scope: ResourceScope,
}

impl ManagedResources {
    fn acquire(&self, thing: Thing) {
        self.scope.add(thing.name, thing);
    }

    async fn cleanup(self) -> Result<(), mtaio::Error> {
        Ok(self.scope.close().await?)
    }
}

async fn a_scope_can_be_kept<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let managed = ManagedResources { scope: ResourceScope::new(&rt) };
    for name in ["a", "b", "c"] {
        managed.acquire(journal.thing(name));
        rt.yield_now().await;
    }
    managed.acquire(journal.thing("d").fails());
    let error = managed.cleanup().await.expect_err("closing should fail");
    assert_eq!(error.to_string(), "`d` did not close: d refuses");
    assert_eq!(journal.lines(), ["fail d", "close c", "close b", "close a"]);

    let empty = ManagedResources { scope: ResourceScope::new(&rt) };
    empty.cleanup().await.expect("`cleanup` should succeed");
}

async fn a_scope_can_be_a_resource<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        scope.add("a", journal.thing("a"));
        let group = scope.add("group", ResourceScope::new(&rt));
        scope.add("z", journal.thing("z"));
        let _kept = group.add("b", journal.thing("b"));
        group.add("c", journal.thing("c").fails());
        group.add("d", journal.thing("d").fails());
    });
    let outcome = outcome.await;
    assert_eq!(journal.lines(), ["close z", "fail d", "fail c", "close b", "close a"]);
    let error = "`group` did not close: `d` did not close: d refuses; `c` did not close: c refuses";
    assert_eq!(outcome.close_errors.len(), 1);
    assert_eq!(outcome.close_errors[0].to_string(), error);
}

async fn a_shared_resource_is_closed_by_its_last_owner<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let share = |name| std::sync::Arc::new(journal.thing(name));
    let other = share("b");
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        let a = scope.add("a", share("a"));
        let theirs = std::sync::Arc::clone(&a);
        let task = rt.spawn(async move { theirs.name.len() });
        assert_eq!(task.await.expect("the task should not panic"), 1);
        scope.add("b", std::sync::Arc::clone(&other));
    });
    let outcome = outcome.await;
    assert_eq!(journal.lines(), ["close a"]);
    let error = outcome.close_errors.first().expect("expected a close error");
    assert_eq!(error.to_string(), "`b` did not close: other references exist: 1");
    drop(other);
    assert_eq!(journal.lines(), ["close a", "drop b"]);
}
