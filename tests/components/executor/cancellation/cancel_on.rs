//! `cancel_on`: what cancels the token, and what ends the task.

use std::future::pending;
use std::sync::Arc;

use mtaio::time::Deadline;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_smol::Smol;
use mtaio_test::{
    Census, Gate, eventually, grows_with_the_work, in_virtual_time, ms, on_every_runtime,
};

/// Makes `token` wait for the returned gate. `tasks` counts the future until it is dropped.
fn cancel_on_gate<R: Runtime>(rt: &R, token: &CancellationToken, tasks: &Census) -> Gate {
    let gate = Gate::default();
    let signal = gate.clone();
    let alive = tasks.enter();
    token.cancel_on(rt, async move {
        let _alive = alive;
        signal.passed().await;
    });
    gate
}

on_every_runtime!(
    seeds = 10;
    the_future_cancels_the_token_and_its_descendants_only,
    a_child_is_reached_after_its_parent_was_dropped,
    the_task_ends_when_nothing_is_left_to_cancel,
);

in_virtual_time!(seeds = 200; random_trees_follow_the_model);

async fn the_future_cancels_the_token_and_its_descendants_only<R: Runtime>(rt: R) {
    let root = CancellationToken::new();
    let sibling = root.child();
    let token = root.child();
    let older = token.child();
    let signal = cancel_on_gate(&rt, &token, &Census::default());
    let younger = token.child();
    rt.sleep(ms(1)).await;
    assert!(!token.is_cancelled());

    signal.open();
    for token in [token, older, younger] {
        token.cancelled().await;
    }
    assert!(!root.is_cancelled() && !sibling.is_cancelled());
}

async fn a_child_is_reached_after_its_parent_was_dropped<R: Runtime>(rt: R) {
    let token = CancellationToken::new();
    let signal = cancel_on_gate(&rt, &token, &Census::default());
    let [cancelled, child] = [token.child(), token.child()];
    drop(token);
    cancelled.cancel();
    rt.sleep(ms(1)).await;
    assert!(!child.is_cancelled());

    signal.open();
    child.cancelled().await;
}

async fn the_task_ends_when_nothing_is_left_to_cancel<R: Runtime>(rt: R) {
    let tasks = Census::default();
    let root = CancellationToken::new();
    let parent = root.child();
    let [cancelled, dropped, early] = [(); 3].map(|()| root.child());
    let child = parent.child();
    early.cancel();
    for token in [&cancelled, &dropped, &early, &child] {
        cancel_on_gate(&rt, token, &tasks);
        cancel_on_gate(&rt, token, &tasks);
    }

    cancelled.cancel();
    parent.cancel();
    drop(dropped);
    eventually(&rt, "the futures are dropped", || tasks.now() == 0).await;
    assert!(!root.is_cancelled());
}

/// A token, and the indices of its ancestors and itself.
struct Model {
    token: Option<CancellationToken>,
    path: Vec<usize>,
}

async fn random_trees_follow_the_model<R: Runtime>(rt: R) {
    let mut models = vec![Model { token: Some(CancellationToken::new()), path: vec![0] }];
    let mut cancelled = Vec::new();
    let mut signals = Vec::new();
    let tasks = Census::default();

    for _ in 0..40 {
        let at = rt.entropy() as usize % models.len();
        match (rt.entropy() % 12, models[at].token.clone()) {
            (0..=4, Some(token)) => {
                let path = [&models[at].path[..], &[models.len()]].concat();
                models.push(Model { token: Some(token.child()), path });
            }
            (5..=7, Some(token)) => signals.push((at, cancel_on_gate(&rt, &token, &tasks))),
            (8 | 9, _) => models[at].token = None,
            (10, Some(token)) => {
                token.cancel();
                cancelled.push(at);
            }
            (11, _) if !signals.is_empty() => {
                let (at, signal) = signals.swap_remove(at % signals.len());
                signal.open();
                cancelled.push(at);
            }
            _ => {}
        }

        rt.sleep(ms(1)).await;
        for Model { token, path } in &models {
            let expected = path.iter().any(|at| cancelled.contains(at));
            assert!(token.as_ref().is_none_or(|token| token.is_cancelled() == expected));
        }
    }

    drop(models);
    rt.sleep(ms(1)).await;
    assert_eq!(tasks.now(), 0, "no task should outlive the tokens");
}

#[test]
fn the_future_does_not_inherit_a_deadline() {
    Sim::run(0, |rt| async move {
        let token = CancellationToken::new();
        let (sender, seen) = std::sync::mpsc::channel();
        let signal = async move { sender.send(Deadline::current()).unwrap() };
        let caller = async { token.cancel_on(&rt, signal) };
        Deadline::after(&rt, ms(1)).run(&rt, caller).await.unwrap();

        token.cancelled().await;
        assert!(seen.recv().unwrap().is_none());
    });
}

#[test]
fn a_panic_of_the_future_cancels_the_token() {
    let token = CancellationToken::new();
    token.cancel_on(&Smol::global(), async { panic!("on purpose") });
    smol::block_on(token.cancelled());
}

#[test]
fn the_task_does_not_keep_its_runtime_alive_and_cancels_when_it_is_gone() {
    let executor = Arc::new(smol::Executor::new());
    let rt = Smol::new(&executor);
    let [polled, unpolled, late] = [(); 3].map(|()| CancellationToken::new());
    polled.cancel_on(&rt, pending::<()>());
    while executor.try_tick() {}
    unpolled.cancel_on(&rt, pending::<()>());

    drop(Arc::into_inner(executor).expect("nothing else should own the executor"));
    late.cancel_on(&rt, pending::<()>());
    assert!(polled.is_cancelled() && unpolled.is_cancelled() && late.is_cancelled());
}

#[test]
fn many_futures_for_one_token_take_linear_time() {
    grows_with_the_work("cancel_on", |futures| {
        Sim::run(0, |rt| async move {
            let token = CancellationToken::new();
            (0..futures).for_each(|_| token.cancel_on(&rt, pending::<()>()));
            rt.sleep(ms(1)).await;
            token.cancel();
            rt.sleep(ms(1)).await;
        });
    });
}
