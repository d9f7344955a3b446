//! Long timeouts, which share an alarm. A timer's thread rings it at any moment.

use std::future::{Pending, pending, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use mtaio::time::{Timeout, timeout};
use mtaio_threads::{MS, Rt, check, race};

type Wait<'a> = Pin<Box<Timeout<'a, Pending<()>, Rt>>>;

/// Starts a timeout with the calling task's waker. Returns `None` if it has expired already.
async fn start(rt: &Rt, millis: u32) -> Option<Wait<'_>> {
    let mut wait = Box::pin(timeout(rt, MS * millis, pending()));
    let polled = poll_fn(|cx| Poll::Ready(wait.as_mut().poll(cx))).await;
    polled.is_pending().then_some(wait)
}

async fn expire(wait: Option<Wait<'_>>) {
    if let Some(wait) = wait {
        let elapsed = wait.await.unwrap_err();
        assert!(elapsed.waited() >= elapsed.limit(), "{elapsed:?}");
    }
}

#[test]
fn a_timeout_that_joins_a_ringing_alarm_fires() {
    check(async |rt| {
        let rt = rt.with_system_timers();
        drop(start(&rt, 300).await);

        assert!(timeout(&rt, MS * 400, pending::<()>()).await.is_err());
        assert!(rt.elapsed() >= MS * 400);
        Ok(())
    });
}

#[test]
fn timeouts_that_move_to_other_threads_fire() {
    check(async |rt| {
        let rt = rt.with_system_timers();
        let first = start(&rt, 300).await;
        let second = start(&rt, 400).await;

        race!(expire(first).await, expire(second).await);
        Ok(())
    });
}

#[test]
fn a_timeout_fires_while_its_neighbor_is_cancelled() {
    check(async |rt| {
        let rt = rt.with_system_timers();
        let cancelled = start(&rt, 300).await;

        // The second expression runs on this thread, and so joins the same alarm.
        race!(drop(cancelled), assert!(timeout(&rt, MS * 300, pending::<()>()).await.is_err()));
        Ok(())
    });
}

/// Dropping the waker cancels another timeout of the same alarm, which takes the alarm's lock.
#[test]
fn a_waker_is_dropped_outside_the_lock() {
    struct Owner(#[expect(dead_code)] std::sync::Mutex<Wait<'static>>);

    #[expect(clippy::manual_noop_waker, reason = "its destructor does something")]
    impl Wake for Owner {
        fn wake(self: Arc<Self>) {}
    }

    check(async |rt| {
        let rt = rt.with_system_timers();
        let start_with = |waker: &Waker| {
            let mut wait = Box::pin(timeout(&rt, MS * 300, pending()).into_owned());
            let _ = wait.as_mut().poll(&mut Context::from_waker(waker));
            wait
        };

        let neighbor = start_with(Waker::noop());
        let wait = start_with(&Waker::from(Arc::new(Owner(neighbor.into()))));
        drop(wait);
        Ok(())
    });
}
