//! What keys cost while they wait.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use allocation_counter::measure;
use futures::FutureExt;
use mtaio::batch::Debouncer;
use mtaio::time::Backoff;
use mtaio::{Runtime, RuntimeExt, TaskName};
use mtaio_test::{Hooked, Hooks, Host, LONG, TokioPaused};

use super::SECOND;

#[derive(Clone, Default)]
struct Spawns(Arc<AtomicUsize>);

impl Hooks for Spawns {
    fn spawn_detached<F>(&self, rt: &impl Runtime, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.fetch_add(1, SeqCst);
        rt.spawn_detached(name, future);
    }
}

async fn save(_: (u64, u64)) -> anyhow::Result<()> {
    Ok(())
}

#[test]
fn only_a_call_needs_a_task() {
    TokioPaused::run(async |rt| {
        let rt = Hooked { rt, hooks: Spawns::default() };
        let fail = async |_: (u64, u64)| Err("down");
        let builder = Debouncer::builder(&rt, SECOND, None).backoff(Backoff::constant(LONG * 100));
        let debouncer = builder.build(fail).unwrap();

        (0..1_000).for_each(|key| debouncer.put(key, 0).unwrap());
        assert_eq!(rt.hooks.0.load(SeqCst), 1);
        rt.sleep(2 * SECOND).await;
        assert_eq!((debouncer.stats().failed, rt.hooks.0.load(SeqCst)), (1_000, 1_001));
        assert_eq!(debouncer.shutdown(SECOND).await.len(), 1_000);
    });
}

#[test]
fn a_waiting_key_takes_at_most_250_bytes() {
    TokioPaused::run(async |rt| {
        let debouncer = Debouncer::builder(&rt, LONG, None).build(save).unwrap();
        let kept = measure(|| (0..10_000).for_each(|key| debouncer.put(key, key).unwrap()));
        assert!(kept.bytes_current <= 250 * 10_000, "{kept:?}");
        assert_eq!(debouncer.shutdown(LONG).await, []);
    });
}

#[test]
fn removed_keys_leave_nothing_behind_while_another_waits() {
    TokioPaused::run(async |rt| {
        let debouncer = Debouncer::builder(&rt, LONG, None).build(save).unwrap();
        debouncer.put(0, 0).unwrap();

        let kept = measure(|| {
            for key in 1..10_000 {
                debouncer.put(key, key).unwrap();
                assert_eq!(debouncer.remove(&key).now_or_never(), Some(Some(key)));
            }
        });
        assert!(kept.bytes_current < 1_000, "{kept:?}");
        assert_eq!(debouncer.shutdown(LONG).await, []);
    });
}
