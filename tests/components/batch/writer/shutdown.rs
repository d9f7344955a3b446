//! Shutdowns that are cancelled, overlap or meet a hung call, and exits without a shutdown.

use std::error::Error;
use std::pin::pin;
use std::sync::{Arc, Barrier};
use std::task::Context;
use std::thread;

use futures::future::join;
use mtaio::batch::BatchWriter;
use mtaio::time::{Backoff, Deadline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{Held, Host, SmolOwn, block_on, ms, poll_once, waker_fn, watched};

use super::{HOUR, Log, MINUTE, Reply, SECOND, Sink, fill};

const STOPPED: &str = "the batch writer stopped before it could write the items";

#[test]
fn a_shutdown_replaces_an_old_call_after_a_third_of_its_limit() {
    // The second call's time, its age when the shutdown begins, and the number of calls.
    for (takes, age, calls) in [(3_600, 20, 3), (24, 20, 2), (22, 9, 2)] {
        Sim::run(0, async |rt| {
            let script =
                move |call| (if call == 1 { takes * SECOND } else { ms(50) }, Reply::Stored);
            let (writer, _) = Sink::attach(&rt, BatchWriter::builder(&rt, 1), script);
            fill(&writer, [1, 2]);
            rt.sleep(age * SECOND).await;
            writer.shutdown(15 * SECOND).await.unwrap();
            assert_eq!(writer.stats().calls, calls);
        });
    }
}

#[test]
fn a_cancelled_shutdown_keeps_its_limit_even_without_a_clone() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1);
        let (writer, sink) = Sink::attach(&rt, builder, |_| (20 * SECOND, Reply::Stored));
        fill(&writer, 0..5);
        assert!(poll_once(&mut pin!(writer.shutdown(70 * SECOND))).await.is_pending());
        drop(writer);

        rt.sleep(HOUR).await;
        assert_eq!(sink.discards.all(), [(vec![3, 4], STOPPED.to_owned())]);
    });
}

#[test]
fn dropping_the_last_clone_begins_a_shutdown_of_30_s_or_of_the_timeout() {
    for (timeout, left) in [(None, vec![3, 4]), (Some(10 * SECOND), vec![1, 2, 3, 4])] {
        Sim::run(0, async |rt| {
            let mut builder = BatchWriter::builder(&rt, 1);
            if let Some(timeout) = timeout {
                builder = builder.timeout(timeout);
            }
            let (writer, sink) = Sink::attach(&rt, builder, |_| (9 * SECOND, Reply::Stored));
            fill(&writer, 0..5);
            drop(writer);

            rt.sleep(HOUR).await;
            assert_eq!(sink.discards.all(), [(left, STOPPED.to_owned())]);
        });
    }
}

#[test]
fn the_earliest_limit_ends_all_shutdowns() {
    for limits in [[SECOND, MINUTE], [MINUTE, SECOND]] {
        Sim::run(0, async |rt| {
            let builder = BatchWriter::builder(&rt, 1);
            let (writer, _) = Sink::attach(&rt, builder, |_| (HOUR, Reply::Stored));
            fill(&writer, [1]);
            let begun = rt.now();
            let (one, other) = join(writer.shutdown(limits[0]), writer.shutdown(limits[1])).await;
            assert_eq!(rt.now() - begun, SECOND);
            assert_eq!((one.unwrap_err().discarded, other.unwrap_err().discarded), (1, 1));
        });
    }
}

#[test]
fn a_shutdown_ignores_the_inherited_deadline() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 9);
        let (writer, _) = Sink::attach(&rt, builder, |_| (5 * SECOND, Reply::Stored));
        fill(&writer, [1]);
        let shutdown = Deadline::after(&rt, SECOND).attach(writer.shutdown(MINUTE));
        shutdown.await.unwrap();
    });
}

#[test]
fn a_sink_that_recovers_just_before_the_limit_gets_the_items() {
    Sim::explore(Explore::new().seeds(0..20), async |rt| {
        for backoff in [None, Some(Backoff::constant(MINUTE))] {
            let clock = rt.clone();
            let recovers = rt.now() + MINUTE + ms(4_800);
            let write =
                async move |_: Vec<u32>| (clock.now() >= recovers).then_some(()).ok_or("down");
            let mut builder = BatchWriter::builder(&rt, 1);
            if let Some(backoff) = backoff {
                builder = builder.backoff(backoff);
            }

            let writer = builder.build(write, |_| false).unwrap();
            fill(&writer, [1]);
            rt.sleep(MINUTE).await;
            writer.shutdown(5 * SECOND).await.unwrap();
        }
    });
}

#[test]
fn the_error_names_the_last_loss_and_not_an_earlier_one() {
    for (last, source, hooked) in [
        ((HOUR, Reply::Stored), STOPPED, STOPPED.to_owned()),
        ((ms(1), Reply::Down), "down", format!("{STOPPED}: down")),
    ] {
        Sim::run(0, async |rt| {
            let script = move |call| if call == 0 { (ms(1), Reply::Invalid) } else { last };
            let (writer, sink) = Sink::attach(&rt, BatchWriter::builder(&rt, 1), script);
            fill(&writer, [1]);
            writer.flush(SECOND).await.unwrap_err();
            fill(&writer, [2, 3]);
            let error = writer.shutdown(SECOND).await.unwrap_err();
            assert_eq!(error.source().unwrap().to_string(), source);
            assert_eq!(sink.discards.all()[1], (vec![2, 3], hooked));
        });
    }
}

/// A waker sees the moment at which another thread could return from the shutdown.
#[test]
fn the_functions_are_dropped_before_a_shutdown_can_return() {
    Sim::run(0, async |rt| {
        let (pool, is_dropped) = Held::new();
        let pool = Arc::new(pool);
        let file = Arc::clone(&pool);
        let write = async move |_: Vec<u32>| {
            drop(Arc::clone(&pool));
            anyhow::Ok(())
        };
        let builder = BatchWriter::builder(&rt, 1).on_discard(move |_, _| drop(file.clone()));
        let writer = builder.build(write, |_| false).unwrap();

        let seen = Log::new();
        let log = seen.clone();
        let waker = waker_fn(move || {
            log.push(is_dropped());
        });
        let mut shutdown = pin!(writer.shutdown(SECOND));
        assert!(shutdown.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        rt.sleep(ms(500)).await;
        assert_eq!(seen.all(), [true]);
    });
}

#[test]
fn the_error_names_a_retry_after_whose_own_batch_is_gone() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1).max_retry_time(ms(0));
        let (writer, _) = Sink::attach(&rt, builder, |_| (ms(1), Reply::RetryAfter(MINUTE)));
        fill(&writer, [1, 2]);
        let error = writer.shutdown(SECOND).await.unwrap_err();
        assert_eq!((error.discarded, error.source().unwrap().to_string()), (2, "throttled".into()));
    });
}

#[test]
fn a_shutdown_does_not_wait_for_a_call_that_blocks_its_thread() {
    watched("a_shutdown_does_not_wait_for_a_call_that_blocks_its_thread", || {
        SmolOwn::run(async |rt| {
            let barrier = Arc::new(Barrier::new(2));
            let in_call = Arc::clone(&barrier);
            let write = async move |_: Vec<u32>| {
                in_call.wait();
                in_call.wait();
                anyhow::Ok(())
            };
            let writer = BatchWriter::builder(&rt, 1).build(write, |_| false).unwrap();
            fill(&writer, [1, 2]);

            barrier.wait();
            let error = block_on(writer.shutdown(ms(1))).unwrap_err();
            assert_eq!((error.pending, error.discarded), (2, 0));
            barrier.wait();
            assert_eq!(writer.shutdown(HOUR).await.unwrap_err().discarded, 1);
        });
    });
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the hook has to block its thread")]
fn a_shutdown_waits_for_a_slow_hook() {
    watched("a_shutdown_waits_for_a_slow_hook", || {
        SmolOwn::run(async |rt| {
            let saved = Log::new();
            let file = saved.clone();
            let builder = BatchWriter::builder(&rt, 1).on_discard(move |items, _| {
                thread::sleep(ms(1_500));
                file.push(items);
            });
            let hang = |_: Vec<u32>| std::future::pending::<anyhow::Result<()>>();
            let writer = builder.build(hang, |_| false).unwrap();
            fill(&writer, [1]);

            assert_eq!(block_on(writer.shutdown(ms(1))).unwrap_err().discarded, 1);
            assert_eq!(saved.all(), [[1]]);
        });
    });
}

#[test]
fn the_hook_has_run_when_tokios_block_on_returns_early() {
    let has_saved = |_: &u32| {
        let saved = Log::new();
        let file = saved.clone();
        let main = async |rt| {
            let builder = BatchWriter::builder(&rt, 9).on_discard(move |items, _| {
                file.push(items);
            });
            let hang = |_: Vec<u32>| std::future::pending::<anyhow::Result<()>>();
            fill(&builder.build(hang, |_| false).unwrap(), [1]);
        };

        let clock = mtaio_smol::Smol::global();
        let began = clock.now();
        mtaio_tokio::block_on(main).unwrap();
        // It gives up after a second, which an overloaded machine can need.
        saved.all() == [[1]] || clock.now() - began >= SECOND
    };
    assert_eq!((0..50).filter(has_saved).count(), 50);
}
