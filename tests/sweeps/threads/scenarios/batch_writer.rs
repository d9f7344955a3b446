use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures_util::FutureExt;
use mtaio::batch::{BatchWriter, BatchWriterBuilder};
use mtaio::queue::PutError;
use mtaio::time::Backoff;
use mtaio_threads::{Counter, MS, NEVER, Result, Rt, check, on_threads, race, switch};

/// Adds up the items that were written. Each item is another power of two.
#[derive(Clone, Default)]
struct Sink {
    sum: Arc<AtomicU32>,
    writing: Counter,
}

impl Sink {
    fn writer(&self, builder: BatchWriterBuilder<u32>) -> Result<BatchWriter<u32>> {
        let sink = self.clone();
        let write = async move |items: Vec<u32>| {
            sink.writing.assert_exclusive();
            sink.sum.fetch_add(items.iter().sum(), Ordering::SeqCst);
            Ok::<_, String>(())
        };
        Ok(builder.build(write, |_| false)?)
    }

    fn sum(&self) -> u32 {
        self.sum.load(Ordering::SeqCst)
    }
}

/// No timer fires, so a lost wake-up is a deadlock.
fn builder(rt: &Rt, max_size: usize) -> BatchWriterBuilder<u32> {
    BatchWriter::builder(rt, max_size).max_delay(NEVER).backoff(Backoff::constant(NEVER))
}

#[test]
fn a_put_during_a_shutdown_is_written_or_rejected() {
    check(async |rt| {
        let sink = Sink::default();
        let writer = sink.writer(builder(&rt, 2).max_pending(1))?;
        writer.try_put(1)?;

        let (put, (result, sum)) =
            race!(writer.put(2).await, (writer.shutdown(NEVER).await, sink.sum()));
        result?;
        assert_matches!((put, sum), (Ok(()), 3) | (Err(PutError::Closed(2)), 1));
        Ok(())
    });
}

#[test]
fn each_flush_covers_its_own_put() {
    check(async |rt| {
        let sink = Sink::default();
        let writer = sink.writer(builder(&rt, 9))?;

        on_threads([1, 2], async |item| {
            writer.try_put(item).unwrap();
            writer.flush(NEVER).await.unwrap();
            assert_ne!(sink.sum() & item, 0);
        });
        writer.shutdown(NEVER).await?;
        assert_eq!(sink.sum(), 3);
        Ok(())
    });
}

#[test]
fn each_write_returns_once_its_own_item_is_written() {
    check(async |rt| {
        let sink = Sink::default();
        let writer = sink.writer(builder(&rt, 9).max_pending(1))?;

        on_threads([1, 2], async |item| {
            writer.write(item, NEVER).await.unwrap();
            assert_ne!(sink.sum() & item, 0);
        });
        writer.shutdown(NEVER).await?;
        Ok(())
    });
}

#[test]
fn a_write_during_a_shutdown_is_written_or_rejected() {
    check(async |rt| {
        let sink = Sink::default();
        let writer = sink.writer(builder(&rt, 2).max_pending(1))?;
        writer.try_put(1)?;

        let (written, result) = race!(writer.write(2, NEVER).await, writer.shutdown(NEVER).await);
        result?;
        let outcome = (written.map_err(|error| error.was_sent()), sink.sum());
        assert_matches!(outcome, (Ok(()), 3) | (Err(false), 1));
        Ok(())
    });
}

#[test]
fn a_cancelled_write_is_written_or_withdrawn_and_passes_its_room_on() {
    check(async |rt| {
        let sink = Sink::default();
        let writer = sink.writer(builder(&rt, 1).max_pending(1))?;

        let (_, written) =
            race!(writer.write(1, NEVER).now_or_never(), writer.write(2, NEVER).await);
        written?;
        writer.shutdown(NEVER).await?;
        assert_matches!((sink.sum(), writer.stats().rejected), (3, 0) | (2, 1));
        Ok(())
    });
}

#[test]
fn only_the_write_of_an_invalid_item_fails() {
    check(async |rt| {
        let write = async |items: Vec<u32>| if items.contains(&1) { Err("bad") } else { Ok(()) };
        let writer = builder(&rt, 2).build(write, |_| true)?;

        let (invalid, valid) = race!(writer.write(1, NEVER).await, writer.write(2, NEVER).await);
        assert!(invalid.is_err_and(|error| error.is_invalid()));
        valid?;
        writer.shutdown(NEVER).await?;
        Ok(())
    });
}

#[test]
fn a_cancelled_put_passes_its_room_on() {
    check(async |rt| {
        let sink = Sink::default();
        let writer = sink.writer(builder(&rt, 1).max_pending(1))?;
        writer.try_put(1)?;

        let (cancelled, put) = race!(writer.put(2).now_or_never(), writer.put(4).await);
        put?;
        writer.shutdown(NEVER).await?;
        let expected = if cancelled.is_some() { (7, 0) } else { (5, 1) };
        assert_eq!((sink.sum(), writer.stats().rejected), expected);
        Ok(())
    });
}

#[test]
fn a_shutdown_ends_the_backoff_after_a_call_that_was_running() {
    check(async |rt| {
        let calls = Counter::default();
        let counted = calls.clone();
        let write = async move |_| {
            let call = counted.increment();
            switch();
            if call == 1 { Err("down") } else { Ok(()) }
        };
        let writer = builder(&rt, 1).build(write, |_| false)?;
        writer.try_put(1)?;

        while calls.get() == 0 {
            shuttle::thread::yield_now();
        }
        writer.shutdown(NEVER).await?;
        Ok(())
    });
}

#[test]
fn dropping_the_last_clone_ends_the_task() {
    check(async |rt| {
        let writer = Sink::default().writer(builder(&rt, 9))?;
        on_threads([writer.clone(), writer], async |writer| writer.try_put(1).unwrap());
        Ok(())
    });
}

#[test]
fn writes_that_set_the_alarm_concurrently_both_time_out() {
    check(async |rt| {
        let rt = rt.with_system_timers();
        // The writes wait in the backoff after the first call, which only the shutdown ends.
        let calls = Counter::default();
        let write = async move |_| if calls.increment() == 1 { Err("down") } else { Ok(()) };
        let writer = builder(&rt, 2).build(write, |_| false)?;

        on_threads([1, 2], async |limit| {
            assert!(writer.write(limit, MS * limit).await.is_err());
            assert!(rt.elapsed() >= MS * limit);
        });
        writer.shutdown(NEVER).await?;
        Ok(())
    });
}
