//! A few dozen calls through a policy.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use futures_util::future::join_all;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::monitor::{Page, Registry};
use mtaio::policy::{
    Attempt, BoxPolicy, CircuitBreaker, Hedge, Listener, Policy, PolicyEvent, Retry, RetryBudget,
    RetryBuilder,
};
use mtaio::time::Deadline;
use mtaio::{Retryable, RuntimeExt};

use crate::service::Fault;
use crate::world::{Error, World, ms};

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let breaker = breaker(&w)?;
    let permits = concurrency_limiter(&w)?;
    let rate = rate_limiter(&w)?;
    let policy = policy(&w, &breaker, &permits, &rate)?;

    let registry = Registry::new();
    let watched = breaker.clone();
    registry.watch("breaker", move || watched.stats())?;
    let watched = permits.clone();
    registry.watch("permits", move || watched.stats())?;
    let page = Page::new(&w, "shop", &registry);

    let gap = w.number("gap_ms", "300 20");
    join_all((0..w.number("calls", "4 15 40")).map(async |id: u64| {
        w.sleep(w.about(ms(gap), ("arrive", id)) + ms(gap * id)).await;
        w.outcome("result", id, &call(&w, &policy, id).await);
    }))
    .await;

    w.fields("breaker", &breaker.stats());
    w.fields("permits", &permits.stats());
    w.fields("rate", &rate.stats());
    page.problems().iter().for_each(|problem| w.log("problem", problem));
    Ok(())
}

async fn call(w: &World, policy: &BoxPolicy<u64, Fault>, id: u64) -> Result<u64, String> {
    let service = w.clone();
    let attempt = async move |_: Attempt| service.call("service", id).await;
    let call =
        if w.flag("once") { policy.run_once(attempt).boxed() } else { policy.run(attempt).boxed() };
    let call = AssertUnwindSafe(call).catch_unwind();

    let caught = match w.choose("caller", "waits waits deadline leaves") {
        "waits" => call.await,
        "deadline" if w.flag("attach") => Deadline::after(w, ms(900)).attach(call).await,
        "deadline" => Deadline::after(w, ms(900)).run(w, call).await.map_err(|_| "cut off")?,
        _ => w.give_up_after(ms(900), call).await.ok_or("left")?,
    };
    caught.map_err(|_| "panicked")?.map_err(|error| {
        format!("{error}; retryable: {}, after {:?}", error.is_retryable(), error.retry_after())
    })
}

fn policy(
    w: &World,
    breaker: &CircuitBreaker,
    permits: &ConcurrencyLimiter,
    rate: &RateLimiter,
) -> Result<BoxPolicy<u64, Fault>, Error> {
    let deadline = ms(w.number("deadline", "90000 90000 1000 4000"));
    let timeout = ms(w.number("timeout", "60000 600 2000")).min(deadline);
    let outer = Policy::builder(w).listener(w.clone()).deadline(deadline);

    Ok(match w.choose("stages", "usual usual selective hedged") {
        "usual" => outer
            .retry(retry(w)?.build()?)
            .breaker(breaker)
            .concurrency_limit(permits)
            .rate_limit(rate)
            .timeout(timeout)
            .build()?
            .boxed(),
        "selective" => outer
            .retry(retry(w)?.only_retryable().build()?)
            .breaker_with(breaker, Fault::is_outage)
            .rate_limit(rate)
            .pause_on_retry_after(rate, ms(5_000))
            .timeout(timeout)
            .build()?
            .boxed(),
        _ => outer
            .hedge(Hedge::after(ms(130))?)
            .breaker(breaker)
            .concurrency_limit(permits)
            .timeout(timeout)
            .build()?
            .boxed(),
    })
}

fn retry(w: &World) -> Result<RetryBuilder, Error> {
    let mut retry = Retry::builder().max_attempts(w.number("attempts", "1 3 3 6"));
    if w.flag("budget") {
        retry = retry.budget(&RetryBudget::builder(0.2).min_per_second(1).build()?);
    }
    if w.flag("wait_for_breaker") {
        retry = retry.wait_for_breaker();
    }
    Ok(retry)
}

fn breaker(w: &World) -> Result<CircuitBreaker, Error> {
    let mut breaker = CircuitBreaker::builder(w)
        .window(100)
        .min_calls(w.number("min_calls", "100 3 8"))
        .open_for(ms(1_500));
    if w.flag("named") {
        breaker = breaker.name("stock");
    }
    if w.flag("slow_calls") {
        breaker = breaker.slow_calls(ms(500), 0.5);
    }
    if w.flag("max_silence") {
        breaker = breaker.max_silence(ms(1_200));
    }
    Ok(breaker.listener(w.clone()).build()?)
}

fn concurrency_limiter(w: &World) -> Result<ConcurrencyLimiter, Error> {
    let limiter = ConcurrencyLimiter::new(w, w.number("permits", "1000 1 4"))?;
    Ok(if w.flag("max_waiting") { limiter.max_waiting(2) } else { limiter })
}

fn rate_limiter(w: &World) -> Result<RateLimiter, Error> {
    let per_second = w.number("per_second", "1000 1000 5");
    let limiter = RateLimiter::new(w, Rate::per_second(per_second)?, per_second)?;
    Ok(if w.flag("max_wait") { limiter.max_wait(ms(450))? } else { limiter })
}

impl Listener for World {
    fn hear(&self, event: &PolicyEvent) {
        self.log("event", format_args!("{event:?}"));
    }
}
