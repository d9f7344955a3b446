//! Callers share a concurrency limit, and something disturbs their service for a while.
//!
//! One different decision changes every later call, so the history has only totals.

mod backend;
mod callers;

use futures_util::future::join_all;
use mtaio::limit::{Adaptation, AdaptiveConcurrency, ConcurrencyLimiter};

use self::backend::Backend;
use self::callers::Callers;
use crate::world::{Error, World, ms};

/// Two classes of callers, each with its own service. Most of these programs are healthy.
pub(crate) async fn run(w: World) -> Result<(), Error> {
    let class = |name: &'static str| {
        let choose = |what, words| w.choose(&format!("{name}_{what}"), words);
        let number = |what, words| w.number::<u64>(&format!("{name}_{what}"), words);

        let backend = Backend {
            latency: ms(number("ms", "100 300 700")),
            is_steady: choose("steady", "no no yes") == "yes",
            quick_percent: number("quick_percent", "0 0 0 5 30"),
            workers: number("workers", "1000 1000 3") as usize,
            has_queue: choose("queue", "no no yes") == "yes",
            disturbance: choose("disturbance", "none none slow overload hang"),
            ..Backend::new(&w, name)
        };
        let deadline = choose("deadline", "none cuts cuts inherited foreign detached");
        Callers::new(backend, choose("arrivals", "2/s 2/s 15/s loops"), deadline)
    };

    let limit = w.choose("limit", "4 16 adaptive adaptive");
    share(&w, limit, vec![class("a"), class("b")]).await
}

/// Heavy traffic under a deadline, to a service that can't keep up for a while.
///
/// The rules for late calls and cut-offs decide how many of these calls succeed.
pub(crate) async fn slowdown(w: World) -> Result<(), Error> {
    let backend = Backend {
        latency: ms(w.number("ms", "100 200 300")),
        is_steady: w.choose("steady", "no yes") == "yes",
        quick_percent: w.number("quick_percent", "0 0 5 5 30"),
        workers: 40,
        has_queue: w.choose("queue", "no yes") == "yes",
        disturbance: w.choose("disturbance", "slow crawl few_workers few_workers"),
        ..Backend::new(&w, "a")
    };
    let deadline = w.choose("deadline", "cuts cuts cuts cuts inherited foreign detached");
    let callers = Callers::new(backend, w.choose("arrivals", "30/s 30/s 60/s"), deadline);

    share(&w, w.choose("limit", "8 adaptive"), vec![callers]).await
}

async fn share(w: &World, limit: &str, classes: Vec<Callers>) -> Result<(), Error> {
    // The limiters have these methods in common, but no trait for them.
    macro_rules! drive {
        ($limiter:expr) => {{
            let mut limiter = $limiter;
            if let Some(max) = w.optional("max_waiting", "none none none none 0 10") {
                limiter = limiter.max_waiting(max);
            }
            if let Some(limit) = w.time("max_wait", "none none none 300") {
                limiter = limiter.max_wait(limit)?;
            }
            if w.choose("admit_late_calls", "no no no no yes") == "yes" {
                limiter = limiter.admit_late_calls();
            }

            join_all(classes.into_iter().map(|callers| callers.run(limiter.clone()))).await;
            w.fields("limiter", &limiter.stats());
        }};
    }

    match limit {
        "adaptive" => drive!(AdaptiveConcurrency::new(w, adaptation(w))?),
        limit => drive!(ConcurrencyLimiter::new(w, limit.parse()?)?),
    }
    Ok(())
}

fn adaptation(w: &World) -> Adaptation {
    if w.flag("start_high") { Adaptation::new().start(100) } else { Adaptation::new() }
}
