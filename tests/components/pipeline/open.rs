//! Pipelines that several handlers share: set up for the first, closed after the last.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use mtaio::pipeline::{Pipeline, Stage, pipeline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{
    WORKER, Wakes, done_or_dropped, lets_others_run, ms, on_every_runtime, poll_with, survives,
};

#[derive(Clone, Default)]
struct Seen {
    open: Arc<AtomicI64>,
    setups: Arc<AtomicU64>,
}

struct Connection<R> {
    rt: R,
    seen: Seen,
    breaks: bool,
}

impl<R: Runtime> Stage<u64> for Connection<R> {
    type Out = u64;
    type Err = String;

    async fn process(&self, n: u64) -> Result<u64, String> {
        assert_eq!(
            self.seen.open.load(Ordering::SeqCst),
            1,
            "the stage should be set up exactly once"
        );
        self.rt.sleep(ms(1)).await;
        assert_eq!(self.seen.open.load(Ordering::SeqCst), 1, "the stage should stay open");
        Ok(n)
    }

    async fn setup(&self) -> Result<(), String> {
        self.rt.sleep(ms(2)).await;
        self.seen.setups.fetch_add(1, Ordering::SeqCst);
        assert_eq!(self.seen.open.fetch_add(1, Ordering::SeqCst), 0);
        Ok(())
    }

    async fn close(&self) -> Result<(), String> {
        self.rt.sleep(ms(2)).await;
        assert_eq!(self.seen.open.fetch_sub(1, Ordering::SeqCst), 1);
        if self.breaks { Err("it does not close".to_owned()) } else { Ok(()) }
    }
}

#[test]
fn overlapping_handlers_share_one_setup() {
    survives(|rt: Sim| async move {
        let seen = Seen::default();
        let connection = Connection { rt: rt.clone(), seen: seen.clone(), breaks: false };
        let pipeline = pipeline::<String>().then(connection).build().unwrap();
        let handlers: Vec<_> = (0..4_u64)
            .map(|handler| {
                let (rt, pipeline) = (rt.clone(), pipeline.clone());
                rt.clone().spawn_named(if handler == 1 { WORKER } else { "handler" }, async move {
                    for n in 0..2 {
                        rt.sleep(ms(handler)).await;
                        let open = pipeline.open(&rt).await.unwrap();
                        assert_eq!(open.process(n).await.unwrap(), n);
                        if handler == 2 {
                            open.close().await.unwrap();
                        }
                    }
                })
            })
            .collect();
        for handler in handlers {
            done_or_dropped(handler.await);
        }
        rt.sleep(ms(50)).await;
        assert_eq!(seen.open.load(Ordering::SeqCst), 0, "the last handler should close the stage");
        assert!((1..=8).contains(&seen.setups.load(Ordering::SeqCst)));
        assert!(!pipeline.is_open());
    });
}

on_every_runtime!(
    seeds = 10;
    reopening_reports_to_waiters_that_it_did_not_close,
    a_loop_over_process_yields
);

async fn reopening_reports_to_waiters_that_it_did_not_close<R: Runtime>(rt: R) {
    let seen = Seen::default();
    let connection = Connection { rt: rt.clone(), seen: seen.clone(), breaks: true };
    let pipeline = pipeline::<String>().then(connection).build().expect("valid settings");
    for setups in 1..=3 {
        let open = open(&rt, &pipeline).await;
        let error = open.close().await.expect_err("closing should fail");
        assert_eq!(error.into_failed().as_deref(), Some("it does not close"));
        assert_eq!(seen.setups.load(Ordering::SeqCst), setups);
    }
    let (first, second) = (open(&rt, &pipeline).await, open(&rt, &pipeline).await);
    first.close().await.expect("`close` should succeed");
    assert_eq!(second.process(1).await.expect("`process` should succeed"), 1);
    assert_eq!(seen.setups.load(Ordering::SeqCst), 4);
    second.close().await.expect_err("closing should fail");
}

async fn open<In: Send + 'static, Out: Send, C, A, R: Runtime>(
    rt: &R,
    pipeline: &Pipeline<In, Out, String, C, A>,
) -> mtaio::pipeline::Opened<In, Out, String, C, A>
where
    C: mtaio::pipeline::Link<In, String, Out = Out> + 'static,
{
    pipeline.open(rt).await.expect("`open` should succeed")
}

/// Without a runtime, `open` returns an error instead of waiting.
#[test]
fn without_a_runtime_there_is_no_setup() {
    let (rt, pipeline) = Sim::run(0, |rt| async move {
        let connection = Connection { rt: rt.clone(), seen: Seen::default(), breaks: false };
        (rt.clone(), pipeline::<String>().then(connection).build().unwrap())
    });
    for _ in 0..2 {
        let opened = futures_util::future::FutureExt::now_or_never(pipeline.open(&rt));
        let error = opened.expect("the call should return immediately").unwrap_err();
        assert_matches!(error, mtaio::pipeline::PipelineError::RuntimeGone);
        assert!(!pipeline.is_open());
    }
}

/// Without a runtime, `close` returns an error.
#[test]
fn without_a_runtime_there_is_no_close() {
    let opened = Sim::run(0, |rt| async move {
        let connection = Connection { rt: rt.clone(), seen: Seen::default(), breaks: false };
        let pipeline = pipeline::<String>().then(connection).build().unwrap();
        open(&rt, &pipeline).await
    });
    let closed = futures_util::future::FutureExt::now_or_never(opened.close());
    let error = closed.expect("the call should return immediately").unwrap_err();
    assert_matches!(error, mtaio::pipeline::PipelineError::RuntimeGone);
}

/// Close errors go to the callers that await the close, not to later users.
#[test]
fn close_errors_do_not_reach_later_users() {
    Sim::run(0, |rt| async move {
        let connection = Connection { rt: rt.clone(), seen: Seen::default(), breaks: true };
        let pipeline = pipeline::<String>().then(connection).build().unwrap();
        for is_begun in [false, true] {
            let first = open(&rt, &pipeline).await;
            if is_begun {
                let left = mtaio::time::timeout(&rt, ms(1), first.close()).await;
                assert!(left.is_err(), "the wait should time out");
            } else {
                drop(first);
            }
            rt.sleep(ms(10)).await;
            assert!(!pipeline.is_open());

            let (one, other) = (open(&rt, &pipeline).await, open(&rt, &pipeline).await);
            one.close().await.unwrap();
            other.close().await.unwrap_err();
        }
    });
}

/// A background close, or one whose caller stopped waiting, reports its errors to a listener.
#[test]
fn errors_of_an_unawaited_close_are_reported() {
    Sim::run(0, |rt| async move {
        let heard = Arc::new(AtomicU64::new(0));
        let connection = Connection { rt: rt.clone(), seen: Seen::default(), breaks: true };
        let pipeline = pipeline::<String>().then(connection).build().unwrap();
        let counts = Arc::clone(&heard);
        let pipeline = pipeline.on_close_error(move |error| {
            assert_eq!(error.to_string(), "`Connection`: it does not close");
            counts.fetch_add(1, Ordering::SeqCst);
        });
        let heard = || heard.load(Ordering::SeqCst);
        drop(open(&rt, &pipeline).await);
        rt.sleep(ms(10)).await;
        assert_eq!(heard(), 1, "a dropped guard should report the error");
        open(&rt, &pipeline).await.close().await.unwrap_err();
        assert_eq!(heard(), 1, "a returned error should not be reported too");
        let closing = open(&rt, &pipeline).await.close();
        assert!(
            mtaio::time::timeout(&rt, ms(1), closing).await.is_err(),
            "the wait should time out"
        );
        rt.sleep(ms(10)).await;
        assert_eq!(heard(), 2, "a cancelled close should report the error");
        let run = pipeline.run(&rt, futures_util::stream::pending());
        assert!(mtaio::time::timeout(&rt, ms(5), run.into_future()).await.is_err());
        rt.sleep(ms(10)).await;
        assert_eq!(heard(), 3, "a dropped run should report the error");
    });
}

/// A user that leaves later does not get them either.
#[test]
fn close_errors_do_not_reach_a_user_that_leaves_later() {
    Sim::run(0, |rt| async move {
        let connection = Connection { rt: rt.clone(), seen: Seen::default(), breaks: true };
        let pipeline = pipeline::<String>().then(connection).build().unwrap();
        let mut closes = Box::pin(open(&rt, &pipeline).await.close());
        assert!(poll_with(closes.as_mut(), &Wakes::new()).is_pending());
        rt.sleep(ms(10)).await;
        let (one, other) = (open(&rt, &pipeline).await, open(&rt, &pipeline).await);
        one.close().await.unwrap();
        closes.await.unwrap_err();
        other.close().await.unwrap_err();
    });
}

async fn a_loop_over_process_yields<R: Runtime>(rt: R) {
    let same = pipeline::<String>().map(|n: u64| n).build().expect("valid settings");
    let opened = same.open(&rt).await.expect("`open` should succeed");
    let boxed = same.boxed().open(&rt).await.expect("`open` should succeed");
    lets_others_run(&rt, async { while opened.process(1).await.is_ok() {} }).await;
    lets_others_run(&rt, async { while boxed.process(1).await.is_ok() {} }).await;
}

/// Neither one that stopped waiting, nor one that is no longer polled.
#[test]
fn a_waiter_for_the_setup_blocks_no_others() {
    Sim::run(0, |rt| async move {
        let seen = Seen::default();
        let connection = Connection { rt: rt.clone(), seen: seen.clone(), breaks: false };
        let pipeline = pipeline::<String>().then(connection).build().unwrap();
        let given_up = mtaio::time::timeout(&rt, ms(1), pipeline.open(&rt)).await;
        assert!(given_up.is_err(), "the wait should time out");
        let mut unpolled = Box::pin(pipeline.open(&rt));
        assert!(poll_with(unpolled.as_mut(), &Wakes::new()).is_pending());
        let opened = mtaio::time::timeout(&rt, ms(50), pipeline.open(&rt)).await;
        let opened = opened.unwrap().unwrap();
        assert_eq!(opened.process(1).await.unwrap(), 1);
        assert_eq!(seen.setups.load(Ordering::SeqCst), 1, "the first setup should be reused");
        drop(unpolled);
        opened.close().await.unwrap();
    });
}
