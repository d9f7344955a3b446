//! Sleeps whose deadline is changed by `reset`.

use std::pin::pin;
use std::sync::Arc;

use crate::conformance::check::{Outcome, checks, ensure};
use crate::conformance::helpers::{HOUR, LONG, Wakes, eventually, ms, poll_once, poll_with};
use crate::{Instant, Runtime, RuntimeExt, Sleep};

checks! { "reset";
    to_earlier: "a sleep can be reset to an earlier deadline";
    to_later: "a sleep can be reset to a later deadline";
    to_later_when_time_is_up:
        "a sleep whose deadline has passed unpolled can be reset to a later one";
    before_the_first_poll:
        "a sleep can be reset before its first poll, to an earlier and to a later deadline";
    to_the_past: "a sleep that is reset to a time in the past ends at the next tick";
    to_never_and_back:
        "a sleep that is reset to centuries from now stays pending until it is reset again";
    after_it_was_ready:
        "a sleep that was ready can be reset and awaited again, any number of times";
    many_times: "after many resets only the last deadline counts";
    and_moved_to_another_task:
        "a sleep that one task polled and reset to earlier wakes the task that awaits it afterwards";
    keeps_the_waker: "a sleep that is polled and then reset to later wakes without another poll";
    leaves_nothing_behind: "a sleep that is reset and then dropped keeps no waker";
}

async fn to_earlier<R: Runtime>(rt: R) -> Outcome {
    let mut sleep = pin!(rt.sleep(HOUR));
    ensure!(poll_once(&mut sleep).await.is_pending(), "a sleep of an hour was ready at once");
    let start = rt.now();
    sleep.as_mut().reset(start + ms(5));
    sleep.await;
    let took = rt.now() - start;
    ensure!(took >= ms(5), "a sleep reset to 5 ms took {took:?}");
    ensure!(took < LONG, "a sleep reset from an hour to 5 ms took {took:?}");
    Ok(())
}

async fn to_later<R: Runtime>(rt: R) -> Outcome {
    let mut sleep = pin!(rt.sleep(ms(5)));
    let _ = poll_once(&mut sleep).await;
    let deadline = rt.now() + ms(30);
    sleep.as_mut().reset(deadline);
    sleep.await;
    ensure!(rt.now() >= deadline, "the sleep ended {:?} early", deadline - rt.now());
    Ok(())
}

async fn to_later_when_time_is_up<R: Runtime>(rt: R) -> Outcome {
    let mut sleep = pin!(rt.sleep(ms(2)));
    let _ = poll_once(&mut sleep).await;
    rt.sleep(ms(5)).await;
    let deadline = rt.now() + ms(20);
    sleep.as_mut().reset(deadline);
    sleep.await;
    ensure!(rt.now() >= deadline, "the sleep ended {:?} early", deadline - rt.now());
    Ok(())
}

async fn before_the_first_poll<R: Runtime>(rt: R) -> Outcome {
    let start = rt.now();
    let mut sleep = pin!(rt.sleep(HOUR));
    sleep.as_mut().reset(start + ms(5));
    sleep.await;
    let took = rt.now() - start;
    ensure!(took >= ms(5), "a sleep reset to 5 ms took {took:?}");
    ensure!(took < LONG, "a sleep reset from an hour to 5 ms took {took:?}");

    let mut sleep = pin!(rt.sleep_until(Instant::ZERO));
    sleep.as_mut().reset(rt.now() + HOUR);
    ensure!(
        poll_once(&mut sleep).await.is_pending(),
        "a sleep that was reset to an hour from now was ready at once"
    );
    Ok(())
}

async fn to_the_past<R: Runtime>(rt: R) -> Outcome {
    rt.sleep(ms(2)).await;
    let start = rt.now();
    for past in [start, start - ms(1), start - HOUR, Instant::ZERO] {
        let mut sleep = pin!(rt.sleep(HOUR));
        ensure!(poll_once(&mut sleep).await.is_pending(), "a sleep of an hour was ready at once");
        sleep.as_mut().reset(past);
        sleep.await;
    }
    let took = rt.now() - start;
    ensure!(took < LONG, "four sleeps that were reset to the past took {took:?}");
    Ok(())
}

async fn to_never_and_back<R: Runtime>(rt: R) -> Outcome {
    let mut sleep = pin!(rt.sleep(ms(2)));
    let _ = poll_once(&mut sleep).await;
    for never in [Instant::MAX, rt.now() + HOUR * 24 * 365 * 100] {
        sleep.as_mut().reset(never);
        ensure!(
            poll_once(&mut sleep).await.is_pending(),
            "the deadline {never:?} was reached at once"
        );
        rt.sleep(ms(5)).await;
        ensure!(poll_once(&mut sleep).await.is_pending(), "the deadline {never:?} was reached");
    }
    let deadline = rt.now() + ms(2);
    sleep.as_mut().reset(deadline);
    sleep.await;
    ensure!(rt.now() >= deadline, "the sleep ended {:?} early", deadline - rt.now());
    Ok(())
}

async fn after_it_was_ready<R: Runtime>(rt: R) -> Outcome {
    let mut sleep = pin!(rt.sleep(ms(1)));
    sleep.as_mut().await;
    for round in 1..=5 {
        let deadline = rt.now() + ms(round);
        sleep.as_mut().reset(deadline);
        sleep.as_mut().await;
        let now = rt.now();
        ensure!(now >= deadline, "the sleep ended {:?} early after reset {round}", deadline - now);
    }
    sleep.as_mut().reset(rt.now() + HOUR);
    ensure!(
        poll_once(&mut sleep).await.is_pending(),
        "a sleep that was reset to an hour from now was ready at once"
    );
    Ok(())
}

async fn many_times<R: Runtime>(rt: R) -> Outcome {
    let mut sleep = pin!(rt.sleep(HOUR));
    for round in 0..1_000_u32 {
        sleep.as_mut().reset(rt.now() + HOUR * (round % 7 + 1));
        if round % 3 == 0 {
            ensure!(poll_once(&mut sleep).await.is_pending(), "a sleep of hours was ready at once");
        }
    }
    let deadline = rt.now() + ms(3);
    sleep.as_mut().reset(deadline);
    sleep.await;
    let now = rt.now();
    ensure!(now >= deadline, "the sleep ended {:?} early", deadline - now);
    ensure!(now - deadline < LONG, "the sleep ended {:?} late", now - deadline);
    Ok(())
}

async fn and_moved_to_another_task<R: Runtime>(rt: R) -> Outcome {
    let mut sleep = Box::pin(rt.sleep(HOUR));
    ensure!(poll_once(&mut sleep).await.is_pending(), "a sleep of an hour was ready at once");
    let deadline = rt.now() + ms(4);
    sleep.as_mut().reset(deadline);
    let waiter = rt.spawn(sleep);
    let handle = waiter.abort_handle();
    eventually(&rt, "the other task is woken", move || handle.is_finished()).await?;
    waiter.await?;
    ensure!(rt.now() >= deadline, "the sleep ended {:?} early", deadline - rt.now());
    Ok(())
}

async fn keeps_the_waker<R: Runtime>(rt: R) -> Outcome {
    let mut wait = ms(10);
    loop {
        let wakes = Wakes::new();
        let deadline = rt.now() + wait;
        let mut sleep = pin!(rt.sleep_until(deadline));
        let is_pending = poll_with(sleep.as_mut(), &wakes).is_pending();
        sleep.as_mut().reset(deadline + ms(10));

        // A wakeup at either deadline will do, since the task then polls again.
        if is_pending && rt.now() < deadline {
            rt.sleep_until(deadline).await;
            return eventually(&rt, "the sleep wakes its waker", || wakes.count() > 0).await;
        }

        // On a busy machine the sleep may have ended before it was reset.
        wait *= 2;
        ensure!(wait < LONG, "each sleep ended before it could be reset");
    }
}

async fn leaves_nothing_behind<R: Runtime>(rt: R) -> Outcome {
    let wakes = Wakes::new();
    let mut sleep = Box::pin(rt.sleep(2 * HOUR));
    for hours in [3, 1, 4] {
        let is_pending = poll_with(sleep.as_mut(), &wakes).is_pending();
        ensure!(is_pending, "a sleep of hours was ready immediately");
        sleep.as_mut().reset(rt.now() + hours * HOUR);
    }

    drop(sleep);
    eventually(&rt, "the dropped sleep releases its waker", || Arc::strong_count(&wakes) == 1).await
}
