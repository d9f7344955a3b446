//! Services whose clients scan, hedge, or send more than they may.

use std::time::Duration;

use anyhow::Result;
use mtaio::limit::ConcurrencyLimiter;

use super::http::{HANG, NO_ROUTE, Naming, serve, server};
use super::service::{EVENT_START, Fault, Service, TICK};
use crate::support::SECOND;

/// A request arrives in every second, and gets a 200. During the event, `during_event` returns the
/// host and the status instead, given the request's number.
fn serve_disturbed(
    service: &Service,
    naming: Naming,
    during_event: impl Fn(u32) -> (&'static str, u16) + Send + 'static,
) -> Result<()> {
    let clock = service.clone();
    let plan =
        move |number| Some(if clock.is_in_event() { during_event(number) } else { ("shop", 200) });
    serve(service, naming, SECOND, Box::new(plan))
}

/// Nine requests in ten ask for paths that don't exist, and get a 429.
pub(super) fn scanner(service: &Service, naming: Naming) -> Result<()> {
    let plan = |number| if number % 10 == 0 { ("shop", 200) } else { (NO_ROUTE, 429) };
    serve_disturbed(service, naming, plan)
}

/// Nine requests in ten are one client's, and get a 429. The other requests get `status`.
pub(super) fn greedy_client(service: &Service, naming: Naming, status: u16) -> Result<()> {
    let plan = move |number| ("shop", if number % 10 == 0 { status } else { 429 });
    serve_disturbed(service, naming, plan)
}

/// A slow handler fills the server's concurrency limit. Of every 100 requests, 67 get a 429, and
/// `dropped`, given the minute of the event, says how many of the others are dropped.
pub(super) fn overload(service: &Service, naming: Naming, dropped: fn(u32) -> u32) -> Result<()> {
    serve_disturbed(service, naming, move |second| {
        // This spreads each outcome over the 100 seconds.
        let rank = second * 37 % 100;
        let minute = (second - EVENT_START.as_secs() as u32) / 60;
        let status = match rank.checked_sub(67) {
            None => 429,
            Some(rank) if rank < dropped(minute) => HANG,
            Some(_) => 200,
        };
        ("shop", status)
    })
}

/// The share of dropped requests crosses the bound of `RequestsAreNotServed` every few minutes, so
/// that rule never fires.
pub(super) fn hovering(minute: u32) -> u32 {
    if minute % 10 < 5 { 29 } else { 23 }
}

/// `RequestsAreNotServed` fires, and then resolves while the overload continues.
pub(super) fn just_above_then_just_below(minute: u32) -> u32 {
    if minute < 16 { 29 } else { 23 }
}

pub(super) fn some_exceed_their_quota(service: &Service) -> Result<()> {
    let plan = |number| ("shop", if number % 2 == 0 { 200 } else { 429 });
    serve_disturbed(service, Naming::Own, plan)
}

/// The clients of one instance give up on one request in `one_in`.
pub(super) fn one_of_six_drops(service: &Service, naming: Naming, one_in: u32) -> Result<()> {
    for label in ["b", "c", "d", "e", "f"] {
        server(&service.instance(label)?, naming, 200)?;
    }
    let plan = move |number| ("shop", if number % one_in == 0 { HANG } else { 200 });
    serve_disturbed(service, naming, plan)
}

/// In every period, 195 calls arrive together. Four get a permit, and 190 may wait.
pub(super) fn limiter_sheds(service: &Service, period: Duration) -> Result<()> {
    let limiter = ConcurrencyLimiter::new(&service.rt, 4)?.max_waiting(190);
    (0..195).for_each(|_caller| call_every(service, period, &limiter, Fault::None));
    Ok(service.registry.watch("database", move || limiter.stats()).map(drop)?)
}

/// Calls take a minute during the event, and wait for a permit for at most a second.
pub(super) fn limiter_times_out(service: &Service) -> Result<()> {
    let limiter = ConcurrencyLimiter::new(&service.rt, 4)?.max_wait(SECOND)?;
    call_every(service, TICK, &limiter, Fault::Slow(60));
    Ok(service.registry.watch("database", move || limiter.stats()).map(drop)?)
}

fn call_every(service: &Service, period: Duration, limiter: &ConcurrencyLimiter, fault: Fault) {
    let limiter = limiter.clone();
    let call = service.dependency(fault);
    service.every(period, move |_| {
        let permit = limiter.acquire_owned();
        let call = call();
        async move {
            let _permit = permit.await?;
            call.await
        }
    });
}
