//! An event to ten handlers that add a number to a sum. For emits to overlap, one handler waits.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::join_all;
use mtaio::event::{Event, EventEmitter, Priority};
use smol::future::yield_now;

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost};

const HANDLERS: u64 = 10;

struct Number(u64);

impl Event for Number {
    const NAME: &'static str = "number";
}

pub(super) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    catalog.add("emit to 10 handlers", || Ok(compare::<1>(host, 1.45)));
    catalog.add("one of 16 overlapping emits to 10 handlers", || Ok(compare::<16>(host, 1.9)));
}

fn compare<const EMITS: u64>(host: &TokioHost, target: f64) -> Benchmark {
    let benchmark = Benchmark::new(ours::<EMITS>(host));
    benchmark.peer("boxed futures", Some(Target::Cpu(target)), by_hand::<EMITS>(host))
}

/// Calls `emit` `count` times, in bursts of `EMITS` concurrent calls.
async fn in_bursts<const EMITS: u64, F: Future>(count: u64, emit: impl Fn() -> F) {
    for done in (0..count).step_by(EMITS as usize) {
        if EMITS == 1 {
            emit().await;
        } else {
            join_all((0..EMITS.min(count - done)).map(|_| emit())).await;
        }
    }
}

fn ours<const EMITS: u64>(host: &TokioHost) -> Side {
    let (emitter, sum) = (EventEmitter::new(), Arc::new(AtomicU64::new(0)));
    for at in 0..HANDLERS as i32 {
        let sum = Arc::clone(&sum);
        let handler = async move |number: &Number| {
            if EMITS > 1 && at == 0 {
                yield_now().await;
            }
            sum.fetch_add(number.0, Ordering::Relaxed);
        };
        emitter.on_with(Priority::new(at % 3), handler);
        // A listener of another event.
        emitter.named::<u8>("other").on(async |_: &u8| {});
    }
    host.side(move |count| {
        let (emitter, sum) = (emitter.clone(), Arc::clone(&sum));
        async move {
            in_bursts::<EMITS, _>(count, || emitter.emit(Number(1))).await;
            complete(&sum, count)
        }
    })
}

type Handler =
    Box<dyn for<'a> Fn(&'a Number) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> + Send + Sync>;

/// A vector of closures that return boxed futures: no priorities, no isolation, no removal.
fn by_hand<const EMITS: u64>(host: &TokioHost) -> Side {
    let sum = Arc::new(AtomicU64::new(0));
    let handler = |at: u64| -> Handler {
        let sum = Arc::clone(&sum);
        Box::new(move |number| {
            let sum = Arc::clone(&sum);
            Box::pin(async move {
                if EMITS > 1 && at == 0 {
                    yield_now().await;
                }
                sum.fetch_add(number.0, Ordering::Relaxed);
            })
        })
    };
    let handlers: Arc<Vec<_>> = Arc::new((0..HANDLERS).map(handler).collect());
    host.side(move |count| {
        let (handlers, sum) = (Arc::clone(&handlers), Arc::clone(&sum));
        async move {
            let emit = async || {
                let number = Number(1);
                for handler in handlers.iter() {
                    handler(&number).await;
                }
            };
            in_bursts::<EMITS, _>(count, emit).await;
            complete(&sum, count)
        }
    })
}

/// Checks that every handler was called for every event.
fn complete(sum: &AtomicU64, count: u64) -> Outcome {
    let (sum, expected) = (sum.swap(0, Ordering::Relaxed), count * HANDLERS);
    if sum == expected { Ok(()) } else { Err(format!("{sum} calls of {expected}").into()) }
}
