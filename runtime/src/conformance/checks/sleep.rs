//! Timers never fire early, fire soon after their deadline and in order, and wake the last waker.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use crate::conformance::check::{Outcome, Reason, checks, ensure};
use crate::conformance::helpers::{
    Foreign, HOUR, LONG, Wakes, block_on, eventually, ms, on_foreign_thread, poll_once, poll_with,
};
use crate::{Instant, Runtime, RuntimeExt, Sleep};

checks! { "sleep";
    is_never_early:
        "a sleep takes at least its duration on the runtime's clock, and not seconds more";
    of_nothing_is_soon_over: "a sleep of zero, or until a time in the past, ends at the next tick";
    until_long_ago_is_over_at_once: "a sleep until a time long past is ready at its first poll";
    begins_when_it_is_made: "a sleep's duration counts from its creation, not from its first poll";
    far_into_the_future: "a sleep of centuries stays pending and delays no other sleep";
    ends_in_order: "when a sleep has ended, all sleeps with earlier deadlines have ended too";
    wakes_the_last_waker: "a sleep wakes the waker of its last poll and no earlier one";
    moves_between_tasks: "a sleep that several tasks have polled wakes the last of them";
    moves_between_threads [ForeignCalls]:
        "a sleep that was polled on a foreign thread wakes the task that polls it afterwards";
    moves_out_of_the_runtime [ForeignCalls, ForeignWaits]:
        "a foreign thread can wait for a sleep that it created or took over from a task";
    made_on_a_foreign_thread [ForeignCalls]:
        "a sleep that was created outside the runtime wakes the task that awaits it";
    that_is_dropped_is_gone: "a dropped sleep wakes nothing and keeps no waker";
    that_loses_a_race: "the earlier of two sleeps wakes their task, and the other can be dropped";
    ends_beside_a_busy_task: "a sleep ends beside a task that yields in a loop";
    by_the_thousand: "thousands of concurrent sleeps all end, none of them early";
}

async fn is_never_early<R: Runtime>(rt: R) -> Outcome {
    for micros in [1, 300, 999, 1_000, 1_001, 1_999, 12_345] {
        let duration = Duration::from_micros(micros);
        let start = rt.now();
        rt.sleep(duration).await;
        let slept = rt.now() - start;
        ensure!(slept >= duration, "a sleep of {duration:?} took {slept:?}");
        ensure!(slept < LONG, "a sleep of {duration:?} took {slept:?}");
    }
    Ok(())
}

async fn of_nothing_is_soon_over<R: Runtime>(rt: R) -> Outcome {
    // The clock may have just started. Let some time pass, so that past instants exist.
    rt.sleep(ms(3)).await;
    let now = rt.now();
    for past in [now, now - ms(1), now - ms(2), now - HOUR, Instant::ZERO] {
        rt.sleep_until(past).await;
    }
    rt.sleep(Duration::ZERO).await;
    let took = rt.now() - now;
    ensure!(took < LONG, "sleeps until times in the past took {took:?}");
    Ok(())
}

async fn until_long_ago_is_over_at_once<R: Runtime>(rt: R) -> Outcome {
    rt.sleep(ms(3)).await;
    for long_ago in [rt.now() - HOUR, Instant::ZERO] {
        let mut sleep = pin!(rt.sleep_until(long_ago));
        let now = rt.now();
        ensure!(
            poll_once(&mut sleep).await.is_ready(),
            "a sleep until {long_ago:?} is pending at {now:?}"
        );
    }
    Ok(())
}

async fn begins_when_it_is_made<R: Runtime>(rt: R) -> Outcome {
    let made = rt.now();
    let sleep = rt.sleep(ms(10));
    rt.sleep(ms(15)).await;
    let mut sleep = pin!(sleep);
    let age = rt.now() - made;
    ensure!(
        poll_once(&mut sleep).await.is_ready(),
        "a sleep of 10 ms is pending {age:?} after its creation"
    );
    Ok(())
}

async fn far_into_the_future<R: Runtime>(rt: R) -> Outcome {
    let endless = [
        rt.sleep_until(Instant::MAX),
        rt.sleep(Duration::MAX),
        rt.sleep(Duration::from_nanos(u64::MAX)),
        rt.sleep(Duration::from_millis(u64::MAX)),
        rt.sleep(Duration::from_secs(u64::MAX)),
        rt.sleep_until(rt.now() + HOUR * 24 * 365 * 100),
        // These overflow a 32-bit count of milliseconds, and of seconds.
        rt.sleep(ms(1 << 32)),
        rt.sleep(Duration::from_secs(1 << 32)),
    ];
    let mut endless = endless.map(Box::pin);
    for _ in 0..3 {
        for (number, sleep) in endless.iter_mut().enumerate() {
            let pending = poll_once(sleep).await.is_pending();
            ensure!(pending, "endless sleep {number} has ended");
        }
        let start = rt.now();
        rt.sleep(ms(2)).await;
        let took = rt.now() - start;
        ensure!(took < LONG, "a sleep of 2 ms took {took:?} beside endless sleeps");
    }
    Ok(())
}

async fn ends_in_order<R: Runtime>(rt: R) -> Outcome {
    // 7 and 30 are coprime, so each number occurs once, in shuffled order.
    let start = rt.now();
    let deadline = |number: u32| start + Duration::from_micros(700) * number;
    let mut sleeps: Vec<_> =
        (0..30).map(|n| n * 7 % 30).map(|n| (n, Box::pin(rt.sleep_until(deadline(n))))).collect();
    // On a busy machine, some sleeps may have already completed.
    sleeps.retain_mut(|(_, sleep)| poll_with(sleep.as_mut(), &Wakes::new()).is_pending());
    sleeps.sort_by_key(|(number, _)| *number);
    let mut earlier: Vec<(u32, _)> = Vec::new();
    for (number, mut sleep) in sleeps {
        if number % 5 != 4 {
            earlier.push((number, sleep));
            continue;
        }
        sleep.as_mut().await;
        ensure!(rt.now() >= deadline(number), "sleep {number} ended early");
        for (before, mut sleep) in earlier.drain(..) {
            let ended = poll_once(&mut sleep).await.is_ready();
            ensure!(ended, "sleep {number} ended before the earlier sleep {before}");
        }
    }
    Ok(())
}

async fn wakes_the_last_waker<R: Runtime>(rt: R) -> Outcome {
    let mut wait = ms(10);
    let (mut sleep, former, last) = loop {
        let (former, last) = (Wakes::new(), Wakes::new());
        let deadline = rt.now() + wait;
        let mut sleep = Box::pin(rt.sleep_until(deadline));
        let pending = [&former, &last].map(|wakes| poll_with(sleep.as_mut(), wakes).is_pending());
        if pending == [true, true] && rt.now() < deadline - wait / 2 && former.count() == 0 {
            break (sleep, former, last);
        }
        // On a busy machine the sleep may have ended before the second poll.
        wait *= 2;
        ensure!(wait < LONG, "the first waker was woken {} times", former.count());
    };
    let woken = Arc::clone(&last);
    eventually(&rt, "the waker of the last poll is woken", move || woken.count() > 0).await?;
    rt.sleep(ms(2)).await;
    ensure!(former.count() == 0, "the waker of an earlier poll was woken");
    ensure!(
        poll_with(sleep.as_mut(), &last).is_ready(),
        "the waker was woken, but the sleep is pending"
    );
    Ok(())
}

/// Resets `sleep` if it has already completed, which can happen on a busy machine. A completed sleep must not be polled
/// again without a reset.
fn reset_if_ready<S: Sleep>(
    mut sleep: Pin<Box<S>>,
    polled: Poll<()>,
    deadline: Instant,
) -> Pin<Box<S>> {
    if polled.is_ready() {
        sleep.as_mut().reset(deadline);
    }
    sleep
}

#[allow(clippy::async_yields_async, reason = "the sleep moves to another task")]
async fn moves_between_tasks<R: Runtime>(rt: R) -> Outcome {
    for hops in 1..=3 {
        let deadline = rt.now() + ms(10);
        let mut sleep = Box::pin(rt.sleep_until(deadline));
        for _ in 0..hops {
            let hop = rt.spawn(async move {
                let polled = poll_once(&mut sleep).await;
                reset_if_ready(sleep, polled, deadline)
            });
            sleep = hop.await?;
        }
        let last = rt.clone();
        let waiter = rt.spawn(async move {
            sleep.await;
            last.now()
        });
        let handle = waiter.abort_handle();
        eventually(&rt, "the last task is woken", move || handle.is_finished()).await?;
        let woke = waiter.await?;
        ensure!(woke >= deadline, "the task was woken {:?} early", deadline - woke);
    }
    Ok(())
}

async fn moves_between_threads<R: Runtime>(rt: R) -> Outcome {
    let deadline = rt.now() + ms(20);
    let mut sleep = Box::pin(rt.sleep_until(deadline));
    for _ in 0..3 {
        let polled = poll_once(&mut sleep).await;
        sleep = reset_if_ready(sleep, polled, deadline);
        sleep = on_foreign_thread(move || {
            let polled = poll_with(sleep.as_mut(), &Wakes::new());
            reset_if_ready(sleep, polled, deadline)
        })?;
    }
    let inside = rt.clone();
    let waiter = rt.spawn(async move {
        sleep.await;
        inside.now()
    });
    let handle = waiter.abort_handle();
    eventually(&rt, "the task that polled last is woken", move || handle.is_finished()).await?;
    let woke = waiter.await?;
    ensure!(woke >= deadline, "the task was woken {:?} early", deadline - woke);
    Ok(())
}

async fn moves_out_of_the_runtime<R: Runtime>(rt: R) -> Outcome {
    let outside = rt.clone();
    let mut mine = Box::pin(rt.sleep(ms(10)));
    let _ = poll_once(&mut mine).await;
    let thread = Foreign::start(move || {
        block_on(mine);
        let deadline = outside.now() + ms(3);
        block_on(outside.sleep_until(deadline));
        let now = outside.now();
        ensure!(now >= deadline, "a sleep outside the runtime ended {:?} early", deadline - now);
        let mut sleep = Box::pin(outside.sleep(HOUR));
        sleep.as_mut().reset(outside.now() + ms(2));
        block_on(sleep);
        Ok(())
    })?;
    // Join the thread in a blocking function, so that the runtime keeps running.
    rt.unblock(move || thread.join()).await??
}

async fn made_on_a_foreign_thread<R: Runtime>(rt: R) -> Outcome {
    let outside = rt.clone();
    let (sleep, deadline) = on_foreign_thread(move || {
        let deadline = outside.now() + ms(3);
        (outside.sleep_until(deadline), deadline)
    })?;
    rt.spawn(sleep).await?;
    let now = rt.now();
    ensure!(now >= deadline, "the sleep ended {:?} early", deadline - now);
    ensure!(now - deadline < LONG, "the sleep ended {:?} late", now - deadline);
    Ok(())
}

async fn that_is_dropped_is_gone<R: Runtime>(rt: R) -> Outcome {
    let mut wait = ms(10);
    loop {
        let wakes = Wakes::new();
        let deadline = rt.now() + wait;
        let mut sleep = Box::pin(rt.sleep_until(deadline));
        let pending = poll_with(sleep.as_mut(), &wakes).is_pending();
        drop(sleep);
        if pending && rt.now() < deadline - wait / 2 {
            rt.sleep_until(deadline + ms(5)).await;
            ensure!(wakes.count() == 0, "a dropped sleep woke its waker");
            ensure!(Arc::strong_count(&wakes) == 1, "a dropped sleep keeps its waker");
            return Ok(());
        }
        // On a busy machine the sleep may have ended before it was dropped.
        wait *= 2;
        ensure!(wait < LONG, "each sleep ended before it could be dropped");
    }
}

/// Waits until one of two sleeps ends. Returns whether it was `a`.
async fn first<S: Sleep>(mut a: Pin<&mut S>, mut b: Pin<&mut S>) -> bool {
    poll_fn(|cx| match (a.as_mut().poll(cx), b.as_mut().poll(cx)) {
        (Poll::Ready(()), _) => Poll::Ready(true),
        (_, Poll::Ready(())) => Poll::Ready(false),
        _ => Poll::Pending,
    })
    .await
}

async fn that_loses_a_race<R: Runtime>(rt: R) -> Outcome {
    let start = rt.now();
    for _ in 0..20 {
        let loser = pin!(rt.sleep(HOUR));
        let winner = pin!(rt.sleep(Duration::from_micros(100)));
        ensure!(!first(loser, winner).await, "a sleep of an hour ended before one of 100 µs");
    }
    let took = rt.now() - start;
    ensure!(took < LONG, "20 sleeps of 100 µs took {took:?}");
    Ok(())
}

async fn ends_beside_a_busy_task<R: Runtime>(rt: R) -> Outcome {
    let inside = rt.clone();
    let sleeper = rt.spawn(async move { inside.sleep(ms(5)).await });
    let busy = rt.clone().spawn(async move {
        let start = rt.now();
        for turn in 0_u64.. {
            let passed = rt.now() - start;
            // A simulation's clock doesn't advance while any task is runnable.
            if sleeper.is_finished() || (turn == 20_000 && passed.is_zero()) {
                break;
            }
            ensure!(passed < LONG, "a sleep of 5 ms lasts longer than {passed:?}");
            rt.yield_now().await;
        }
        Ok(())
    });
    busy.await?
}

async fn by_the_thousand<R: Runtime>(rt: R) -> Outcome {
    let tasks = (0..3_000_u64).map(|number| {
        let rt = rt.clone();
        rt.clone().spawn(async move {
            let deadline = rt.now() + Duration::from_micros(number * 37 % 20_000);
            rt.sleep_until(deadline).await;
            rt.now().checked_duration_since(deadline)
        })
    });
    for (number, task) in tasks.collect::<Vec<_>>().into_iter().enumerate() {
        let late = task.await?.ok_or_else(|| Reason::new("one of the sleeps ended early"))?;
        ensure!(late < LONG, "sleep {number} ended {late:?} late");
    }
    Ok(())
}
