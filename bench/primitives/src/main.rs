//! Compares small components with their obvious alternatives, each at a small and a large size. An
//! argument selects the benchmarks whose name contains it, and `--two-workers` or `--smol` selects
//! another runtime.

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
#[path = "../../src/smol_host.rs"]
mod smol_host;

mod batches;
mod debouncer;
mod delay_queue;
mod histogram;
mod hosts;
mod limits;
mod loads;
mod services;
mod stages;
mod tasks;
mod topics;
mod writer;

use crate::catalog::{Catalog, Entry};
use crate::harness::{COLUMNS, TokioHost, print_each_peer};
use crate::hosts::{Host, SmolHost};

pub(crate) type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const ROUNDS: usize = 15;

fn main() -> Outcome {
    let (options, filters): (Vec<_>, Vec<_>) =
        std::env::args().skip(1).partition(|argument| argument.starts_with("--"));
    let filter = filters.join(" ");

    match options.join(" ").as_str() {
        "" => run(on_tokio(&TokioHost::current_thread()?), &filter),
        "--two-workers" => run(on_tokio(&TokioHost::two_workers()?), &filter),
        "--smol" => {
            let host = SmolHost::default();
            let mut catalog = Catalog::default();
            list_on_any_host(&mut catalog, &host);
            run(catalog, &filter)
        }
        other => Err(format!("invalid option: {other}, expected --two-workers or --smol").into()),
    }
}

fn on_tokio(host: &TokioHost) -> Catalog<'_> {
    let lists = [
        tasks::list,
        limits::list,
        batches::list,
        writer::list,
        debouncer::list,
        loads::list,
        topics::list,
        histogram::list,
        stages::list,
    ];

    let mut catalog = Catalog::default();
    for list in lists {
        list(&mut catalog, host);
    }
    list_on_any_host(&mut catalog, host);
    catalog
}

fn list_on_any_host<'a>(catalog: &mut Catalog<'a>, host: &'a impl Host) {
    stages::list_on_any_host(catalog, host);
    services::list(catalog, host);
}

fn run(catalog: Catalog<'_>, filter: &str) -> Outcome {
    println!("primitives, on {}\n", measure::machine());
    measure::print_header(COLUMNS);
    for Entry { name, set_up } in catalog.entries {
        if name.contains(filter) {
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
