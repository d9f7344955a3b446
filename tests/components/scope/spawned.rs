//! Scopes in spawned tasks. Half of the test is that this file compiles.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mtaio::scope::{AsyncClose, Outcome, Scoped};
use mtaio::{ResourceScope, Runtime, RuntimeExt, TaskExecutor};
use mtaio_test::on_every_runtime;

on_every_runtime!(
    a_body_may_borrow_from_its_task,
    a_scope_of_known_runtime,
    a_scope_within_a_scope,
    a_scope_in_each_call_of_a_map,
    parts_of_a_body_run_side_by_side,
    a_body_that_is_passed_on,
    a_boxed_body_of_any_type,
);

/// Counts its closes.
#[derive(Clone, Default)]
struct Counter(Arc<AtomicUsize>);

impl Counter {
    fn closed(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }
}

impl AsyncClose for Counter {
    type Error = std::convert::Infallible;

    async fn close(self) -> Result<(), Self::Error> {
        self.0.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

async fn open<'a, R: Runtime>(
    scope: &'a ResourceScope,
    rt: &R,
    counter: &Counter,
) -> Scoped<'a, Counter> {
    rt.yield_now().await;
    scope.add("counter", counter.clone())
}

async fn look(counter: &Counter) -> usize {
    counter.closed()
}

async fn a_body_may_borrow_from_its_task<R: Runtime>(rt: R) {
    let counter = Counter::default();
    let (own, theirs) = (rt.clone(), counter.clone());
    let task = rt.spawn(async move {
        let names = vec![String::from("first"), String::from("second")];
        let outcome = ResourceScope::new(&own)
            .run(async |scope| {
                let mut kept = Vec::new();
                for name in &names {
                    kept.push(scope.add(name.clone(), theirs.clone()));
                    own.yield_now().await;
                }
                let guard = kept.pop().expect("expected an item");
                let seen = look(&guard).await + look(&kept[0]).await;
                guard.close().await.expect("`close` should succeed");
                own.yield_now().await;
                (seen, names[0].len())
            })
            .await;
        (outcome.into_value(), names.len())
    });
    let (value, names) = task.await.expect("the task should not panic");
    assert_eq!((value.expect("the scope should close cleanly"), names), ((0, 5), 2));
    assert_eq!(counter.closed(), 2);
}

async fn a_scope_of_known_runtime<R: Runtime>(rt: R) {
    let counter = Counter::default();
    let (own, theirs) = (rt.clone(), counter.clone());
    let task = rt.spawn(async move {
        let scope = ResourceScope::new(&own);
        let scope = scope.close_within(Duration::from_secs(5)).expect("valid limit");
        scope
            .run(async |scope| {
                let mut counter = open(scope, &own, &theirs).await;
                let other = open(scope, &own, &theirs).await;
                counter.replace(Counter::default()).await.expect("`replace` should succeed");
                own.yield_now().await;
                look(&other).await
            })
            .await
            .into_value()
    });
    assert_eq!(
        task.await.expect("the task should not panic").expect("the scope should close cleanly"),
        1
    );
    assert_eq!(counter.closed(), 2);
}

async fn a_scope_within_a_scope<R: Runtime>(rt: R) {
    let counter = Counter::default();
    let (own, theirs) = (rt.clone(), counter.clone());
    let task = rt.spawn(async move {
        let outer = ResourceScope::new(&own).run(async |scope| {
            let outside = scope.add("outside", theirs.clone());
            let inner = ResourceScope::new(&own)
                .run(async |scope| {
                    let inside = scope.add("inside", theirs.clone());
                    own.yield_now().await;
                    look(&inside).await + look(&outside).await
                })
                .await;
            (inner.into_value().expect("the scope should close cleanly"), outside.closed())
        });
        outer.await.into_value()
    });
    assert_eq!(
        task.await.expect("the task should not panic").expect("the scope should close cleanly"),
        (0, 1)
    );
    assert_eq!(counter.closed(), 2);
}

async fn a_scope_in_each_call_of_a_map<R: Runtime>(rt: R) {
    let counter = Counter::default();
    let (own, theirs) = (rt.clone(), counter.clone());
    let executor = TaskExecutor::new(&rt).limit(4).expect("valid limit");
    let doubled = executor.map(0..20_usize, async move |n| {
        let outcome = ResourceScope::new(&own).run(async |scope| {
            let _guard = scope.add("counter", theirs.clone());
            own.yield_now().await;
            Ok::<_, String>(2 * n)
        });
        outcome.await.into_result()
    });
    let doubled = doubled.await.expect("all tasks should succeed");
    assert_eq!(doubled, (0..20).map(|n| 2 * n).collect::<Vec<_>>());
    assert_eq!(counter.closed(), 20);
}

async fn parts_of_a_body_run_side_by_side<R: Runtime>(rt: R) {
    let counter = Counter::default();
    let (own, theirs) = (rt.clone(), counter.clone());
    let task = rt.spawn(async move {
        let executor = TaskExecutor::new(&own);
        let outcome = ResourceScope::new(&own).run(async |scope| {
            let shared = scope.add("shared", theirs.clone());
            let parts = (0..10).map(|_| async {
                let guard = scope.add("own", theirs.clone());
                own.yield_now().await;
                guard.close().await.expect("`close` should succeed");
                Ok::<_, String>(look(&shared).await)
            });
            executor.inline().gather(parts).await.expect("all tasks should succeed").len()
        });
        outcome.await.into_value()
    });
    assert_eq!(
        task.await.expect("the task should not panic").expect("the scope should close cleanly"),
        10
    );
    assert_eq!(counter.closed(), 11);
}

/// With a concrete body the compiler knows that its future is `Send`.
async fn logged<T>(rt: &impl Runtime, body: impl AsyncFnOnce(&ResourceScope) -> T) -> Outcome<T> {
    ResourceScope::new(rt).run(body).await
}

async fn a_body_that_is_passed_on<R: Runtime>(rt: R) {
    let counter = Counter::default();
    let (own, theirs) = (rt.clone(), counter.clone());
    let task = rt.spawn(async move {
        let outcome = logged(&own, async |scope| {
            let guard = scope.add("counter", theirs.clone());
            own.yield_now().await;
            look(&guard).await
        });
        outcome.await.into_value()
    });
    assert_eq!(
        task.await.expect("the task should not panic").expect("the scope should close cleanly"),
        0
    );
    assert_eq!(counter.closed(), 1);
}

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// If the type of the body is a parameter, no bound can require that its future is `Send`. A boxed
/// future
/// can.
async fn spawned<R: Runtime, T: Send + 'static>(
    rt: &R,
    body: impl for<'a> FnOnce(&'a ResourceScope) -> BoxFuture<'a, T> + Send + 'static,
) -> T {
    let own = rt.clone();
    let task = rt.spawn(async move {
        ResourceScope::new(&own).run(async move |scope| body(scope).await).await.into_value()
    });
    task.await.expect("the task should not panic").expect("the scope should close cleanly")
}

async fn a_boxed_body_of_any_type<R: Runtime>(rt: R) {
    let counter = Counter::default();
    let theirs = counter.clone();
    let seen = spawned(&rt, move |scope| {
        Box::pin(async move {
            let guard = scope.add("counter", theirs);
            look(&guard).await
        })
    });
    assert_eq!(seen.await, 0);
    assert_eq!(counter.closed(), 1);
}
