//! User code that panics, or that calls its own writer. If a lock were held then, it would hang.

use std::error::Error;
use std::fmt;
use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::task::Context;

use mtaio::batch::BatchWriter;
use mtaio::{RuntimeExt, with_causes};
use mtaio_sim::Sim;
use mtaio_test::{Bomb, panicking_waker, waker_fn, watched};

use super::{HOUR, MINUTE, Reply, SECOND, Sink, fill};

/// Panics the first time that it or a clone is asked to.
#[derive(Clone, Default)]
struct Once(Arc<AtomicBool>);

impl Once {
    fn panic(&self) {
        assert!(self.0.swap(true, SeqCst), "on purpose");
    }
}

struct PanicsInClone(Once);

impl Clone for PanicsInClone {
    fn clone(&self) -> Self {
        self.0.panic();
        Self(self.0.clone())
    }
}

/// Expects that one item is written at the second attempt.
async fn is_retried<T>(writer: BatchWriter<T>, item: T) {
    writer.try_put(item).unwrap();
    writer.shutdown(MINUTE).await.unwrap();
    let stats = writer.stats();
    assert_eq!((stats.calls, stats.failed, stats.written), (2, 1, 1));
}

#[test]
fn a_panic_in_the_function_or_in_a_clone_is_retried() {
    Sim::run(0, async |rt| {
        let once = Once::default();
        let in_future = async move |_| {
            once.panic();
            anyhow::Ok(())
        };
        is_retried(BatchWriter::builder(&rt, 1).build(in_future, |_| true).unwrap(), 1).await;

        let once = Once::default();
        let in_call = move |_| {
            once.panic();
            async { anyhow::Ok(()) }
        };
        is_retried(BatchWriter::builder(&rt, 1).build(in_call, |_| true).unwrap(), 1).await;

        let captured = PanicsInClone(Once::default());
        let in_clone = async move |_| {
            let _captured = &captured;
            anyhow::Ok(())
        };
        is_retried(BatchWriter::builder(&rt, 1).build(in_clone, |_| true).unwrap(), 1).await;

        let writer = BatchWriter::builder(&rt, 1).build(async |_| anyhow::Ok(()), |_| true);
        is_retried(writer.unwrap(), PanicsInClone(Once::default())).await;
    });
}

#[test]
fn a_flush_reports_the_message_of_a_panic() {
    Sim::run(0, async |rt| {
        let write = async |_: Vec<u32>| -> anyhow::Result<()> { panic!("on purpose") };
        let writer = BatchWriter::builder(&rt, 1).max_retry_time(SECOND).build(write, |_| false);
        let writer = writer.unwrap();
        fill(&writer, [1]);
        let text = with_causes(&writer.shutdown(MINUTE).await.unwrap_err());
        assert!(text.ends_with("the batch writer's function panicked: on purpose"), "{text}");
    });
}

#[test]
fn a_panic_in_is_invalid_keeps_the_batch_and_its_error() {
    Sim::run(0, async |rt| {
        let write = async |_: Vec<u32>| Reply::RetryAfter(HOUR).into_result();
        let writer = BatchWriter::builder(&rt, 1).build(write, |_| panic!("on purpose")).unwrap();
        fill(&writer, [1]);
        let error = writer.flush(MINUTE).await.unwrap_err();
        assert!(with_causes(&error).ends_with("0 discarded, 1 still pending: throttled"));
        assert_eq!(writer.stats().calls, 1);
        writer.shutdown(SECOND).await.unwrap_err();
    });
}

#[test]
fn a_panic_in_the_hook_loses_no_later_item() {
    Sim::run(0, async |rt| {
        let hooked = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&hooked);
        let builder = BatchWriter::builder(&rt, 1).on_discard(move |_, _| {
            count.fetch_add(1, SeqCst);
            panic!("on purpose");
        });
        let write = async |items: Vec<u32>| match items[0] {
            1 => Err("invalid"),
            2 => Ok(()),
            _ => pending().await,
        };

        let writer = builder.build(write, |_| true).unwrap();
        fill(&writer, [1, 2, 3]);
        assert_eq!(writer.shutdown(SECOND).await.unwrap_err().discarded, 2);
        assert_eq!((writer.stats().written, hooked.load(SeqCst)), (1, 2));
    });
}

#[test]
fn a_panic_in_weigh_unwinds_in_the_caller_and_takes_no_room() {
    Sim::run(0, async |rt| {
        let weigh = |item: &u32| if *item == 0 { panic!("on purpose") } else { 1 };
        let builder = BatchWriter::builder(&rt, 1).max_pending(1).max_weight(1, weigh);
        let (writer, _) = Sink::attach(&rt, builder, |_| (SECOND, Reply::Stored));
        assert!(catch_unwind(AssertUnwindSafe(|| writer.try_put(0))).is_err());

        fill(&writer, [1]);
        writer.shutdown(MINUTE).await.unwrap();
        assert_eq!((writer.stats().written, writer.stats().rejected), (1, 1));
    });
}

#[test]
fn an_error_whose_methods_panic_is_retried() {
    #[derive(Debug)]
    struct Hostile(#[expect(dead_code, reason = "it is only dropped")] Bomb);

    impl fmt::Display for Hostile {
        fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
            panic!("on purpose")
        }
    }

    impl Error for Hostile {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            panic!("on purpose")
        }
    }

    Sim::run(0, async |rt| {
        let has_failed = Arc::new(AtomicBool::new(false));
        let write = async move |_| match has_failed.swap(true, SeqCst) {
            false => Err(Hostile(Bomb("on purpose"))),
            true => Ok(()),
        };
        is_retried(BatchWriter::builder(&rt, 1).build(write, |_| false).unwrap(), 1).await;
    });
}

#[test]
fn panics_in_destructors_are_contained() {
    Sim::run(0, async |rt| {
        // The writer holds the last reference to each item, and to the function's bomb.
        let captured = Arc::new(Bomb("the function, on purpose"));
        let write = async move |items: Vec<Arc<Bomb>>| {
            let _captured = &captured;
            if items.len() == 2 {
                return anyhow::Ok(());
            }
            let _cancelled = Bomb("a call, on purpose");
            pending().await
        };
        let builder = BatchWriter::builder(&rt, 2).timeout(40 * SECOND);
        let writer = builder.build(write, |_| false).unwrap();
        for _ in 0..3 {
            writer.try_put(Arc::new(Bomb("an item, on purpose"))).unwrap();
        }

        // The last call times out once, and is then cancelled.
        assert_eq!(writer.shutdown(MINUTE).await.unwrap_err().discarded, 1);
        assert_eq!((writer.stats().written, writer.stats().calls), (2, 3));
    });
}

#[test]
fn a_waker_that_panics_does_not_stop_the_writer() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1).max_pending(2);
        let (writer, _) = Sink::attach(&rt, builder, |_| (SECOND, Reply::Stored));
        fill(&writer, [1, 2]);
        let mut put = pin!(writer.put(3));
        assert!(put.as_mut().poll(&mut Context::from_waker(&panicking_waker())).is_pending());

        rt.sleep(MINUTE).await;
        put.await.unwrap();
        writer.shutdown(MINUTE).await.unwrap();
        assert_eq!(writer.stats().written, 3);
    });
}

/// An item that calls its writer whenever it is cloned or dropped.
struct Nosy(Arc<OnceLock<BatchWriter<Self>>>);

impl Nosy {
    fn call(&self) -> usize {
        self.0.get().map_or(0, |writer| writer.stats().pending)
    }
}

impl Clone for Nosy {
    fn clone(&self) -> Self {
        self.call();
        Self(Arc::clone(&self.0))
    }
}

impl Drop for Nosy {
    fn drop(&mut self) {
        self.call();
    }
}

#[test]
fn no_user_code_runs_under_the_lock() {
    watched("no_user_code_runs_under_the_lock", || {
        Sim::run(0, async |rt| {
            let nosy = Nosy(Arc::default());
            let [in_hook, in_predicate, in_waker] = [(); 3].map(|()| nosy.clone());
            let write = async |items: Vec<Nosy>| match items[0].call() {
                3 => Ok(()),
                2 => Err("invalid"),
                _ => pending().await,
            };
            let writer = BatchWriter::builder(&rt, 1)
                .max_pending(3)
                .max_weight(9, Nosy::call)
                .on_discard(move |_, _| assert!(in_hook.call() > 0))
                .build(write, move |_| in_predicate.call() > 0)
                .unwrap();
            nosy.0.set(writer.clone()).unwrap();
            while writer.try_put(nosy.clone()).is_ok() {}

            // Each waker is the last reference to its own item.
            let waker = || {
                let nosy = in_waker.clone();
                waker_fn(move || assert!(nosy.call() <= 3))
            };
            let mut woken = Box::pin(writer.put(nosy.clone()));
            let mut cancelled = Box::pin(writer.put(nosy.clone()));
            let mut flush = pin!(writer.flush(HOUR));
            for _ in 0..2 {
                assert!(woken.as_mut().poll(&mut Context::from_waker(&waker())).is_pending());
                assert!(cancelled.as_mut().poll(&mut Context::from_waker(&waker())).is_pending());
                assert!(flush.as_mut().poll(&mut Context::from_waker(&waker())).is_pending());
            }
            drop(cancelled);
            rt.sleep(SECOND).await;
            drop(woken);

            assert_eq!(writer.shutdown(SECOND).await.unwrap_err().discarded, 2);
            assert_eq!((writer.stats().written, writer.stats().rejected), (1, 3));
        });
    });
}
