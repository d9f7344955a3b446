//! Compares small components with their obvious alternatives, each at a small and a large size. An
//! argument selects the benchmarks whose name contains it.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]

// Depending on `mtaio-bench` for these would build all of its alternatives.
#[allow(dead_code, reason = "`mtaio-bench` uses the rest")]
#[path = "../../src/catalog.rs"]
mod catalog;
#[allow(dead_code, reason = "`mtaio-bench` uses the rest")]
#[path = "../../src/harness.rs"]
mod harness;
#[allow(unreachable_pub, reason = "`mtaio-bench` exports it")]
#[path = "../../src/measure.rs"]
mod measure;

mod batches;
mod debouncer;
mod delay_queue;
mod limits;
mod tasks;

use crate::catalog::{Catalog, Entry};
use crate::harness::{COLUMNS, TokioHost, print_each_peer};

pub(crate) type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const ROUNDS: usize = 15;

fn main() -> Outcome {
    let filter = std::env::args().nth(1).unwrap_or_default();
    let host = TokioHost::current_thread()?;
    let mut catalog = Catalog::default();
    for list in [tasks::list, limits::list, batches::list, debouncer::list] {
        list(&mut catalog, &host);
    }

    println!("primitives, on {}\n", measure::machine());
    measure::print_header(COLUMNS);
    for Entry { name, set_up } in catalog.entries {
        if name.contains(&filter) {
            let benchmark = set_up()?.ok_or("a benchmark is not available")?;
            print_each_peer(&benchmark.run(&name, ROUNDS)?);
        }
    }
    Ok(())
}

/// Divides `count` operations among `tasks` tasks, and waits for them.
async fn in_tasks<F>(count: u64, tasks: u64, body: impl FnOnce(u64) -> F + Clone) -> Outcome
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let share = |index| count * (index + 1) / tasks - count * index / tasks;
    let spawned = Vec::from_iter((0..tasks).map(|index| tokio::spawn(body.clone()(share(index)))));
    for task in spawned {
        task.await??;
    }
    Ok(())
}

/// Lets all other tasks run once. tokio's `yield_now` would add a system call.
async fn yield_once() {
    let mut has_yielded = false;
    std::future::poll_fn(move |cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return std::task::Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        std::task::Poll::Pending
    })
    .await;
}

fn check(what: &str, found: u64, expected: u64) -> Outcome {
    if found == expected { Ok(()) } else { Err(format!("{found} {what}, not {expected}").into()) }
}
