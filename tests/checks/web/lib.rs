//! Exports for `run.mjs` and `worker.mjs`: the conformance suite on [`Web`], and checks that need JavaScript.

// Only workerd runs these, with `panic=abort`. If panics unwind, wasm-bindgen requires `UnwindSafe` futures.
#[cfg(not(all(target_family = "wasm", panic = "unwind")))]
pub mod shared;

use std::convert::Infallible;
use std::error::Error;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use mtaio::batch::{BatchWriter, FlushError};
use mtaio::cache::{DistributedCache, FaultNode, Link, MemoryNode, NodeFaults};
use mtaio::policy::{Policy, Retry};
use mtaio::time::{Backoff, timeout};
use mtaio::{ConfigError, TtlCache};
use mtaio_runtime::conformance::{Capability, Suite};
use mtaio_runtime::{Runtime, RuntimeExt, Task};
use mtaio_web::{Exception, Web, local};
use wasm_bindgen::prelude::*;

#[wasm_bindgen]
extern "C" {
    /// Fails the configured number of times.
    #[wasm_bindgen(catch, js_name = askService)]
    async fn ask_service(question: &str) -> Result<JsValue, JsValue>;
}

async fn answer(question: &str) -> Result<String, Exception> {
    Ok(ask_service(question).await?.try_into()?)
}

/// The checks that panic.
const PANICS: [&str; 3] = ["panic_", "blocking_panic", "context_ends_with_a_panic"];

/// Runs the conformance suite. Returns its report, as an error if a check failed.
#[wasm_bindgen]
pub async fn conformance() -> Result<String, String> {
    let mut suite = Suite::new();
    if !can_catch_panics() {
        suite = PANICS.iter().fold(suite, |suite, group| suite.except(*group));
    }
    let lacks = |capability| match capability {
        Capability::ParallelJobs => Some("it has one thread"),
        Capability::ForeignCalls | Capability::ForeignWaits => Some("there are no threads"),
        _ => None,
    };
    let report = Web.spawn(async move { suite.run_on(&Web, lacks).await });
    let report = report.await.map_err(|error| error.to_string())?;
    if report.conforms() { Ok(report.to_string()) } else { Err(report.to_string()) }
}

/// Whether this was built with `panic=unwind`.
#[wasm_bindgen]
pub fn can_catch_panics() -> bool {
    cfg!(panic = "unwind")
}

/// Calls the service under a policy, in a task, and returns the answer in capitals.
#[wasm_bindgen]
pub async fn ask(question: String) -> Result<String, JsError> {
    let answer = Web.spawn(async move {
        let policy = Policy::builder(&Web)
            .retry(Retry::builder().max_attempts(3).any_error().build()?)
            .build()?;
        let answer = policy.run(async |_attempt| local(answer(&question)).await).await?;
        Ok::<_, Box<dyn Error + Send + Sync>>(answer.to_uppercase())
    });
    answer.await?.map_err(|error| JsError::new(&error.to_string()))
}

/// Awaits ready promises for a second, or until a 10 ms timer fires. Returns whether it fired.
#[wasm_bindgen]
pub async fn timers_fire_beside_promises() -> bool {
    static HAS_FIRED: AtomicBool = AtomicBool::new(false);
    let timer = Web.spawn(async {
        Web.sleep(Duration::from_millis(10)).await;
        HAS_FIRED.store(true, Ordering::Relaxed);
    });
    timer.detach();
    let end = Web.now() + Duration::from_secs(1);
    let asking = Web.spawn(local(async move {
        while !HAS_FIRED.load(Ordering::Relaxed) && Web.now() < end {
            answer("tea").await.ok();
        }
        HAS_FIRED.load(Ordering::Relaxed)
    }));
    asking.await.unwrap_or(false)
}

/// Panics in a task. Returns whether a caller that awaits the task sees the panic within 50 ms.
#[wasm_bindgen]
pub async fn panic_in_a_task() -> bool {
    let task = Web.spawn(async { panic!("on purpose") });
    timeout(&Web, Duration::from_millis(50), task).await.is_ok()
}

static LOADS: AtomicU32 = AtomicU32::new(0);
static CACHE: LazyLock<Result<TtlCache<String, u32>, ConfigError>> =
    LazyLock::new(|| TtlCache::builder(10).ttl_jitter(0.1).build(&Web));

/// Gets a value that takes 20 ms to load: the number of loads so far.
#[wasm_bindgen]
pub async fn load(key: String) -> Result<u32, JsError> {
    let value = Web.spawn(async move {
        let load = || async {
            Web.sleep(Duration::from_millis(20)).await;
            Ok::<_, Infallible>(LOADS.fetch_add(1, Ordering::Relaxed) + 1)
        };
        CACHE.as_ref().ok()?.get_or_load(&key, load).await.ok()
    });
    value.await?.ok_or_else(|| JsError::new("no value"))
}

/// Leaves a removal pending for a node that stays down. Returns whether the removal failed.
///
/// Its replay must let Node exit once the cache is dropped.
#[wasm_bindgen]
pub async fn fail_to_remove() -> Result<bool, JsError> {
    let has_failed = Web.spawn(async move {
        let node = FaultNode::new(&Web, MemoryNode::new(&Web, 1 << 10)?, NodeFaults::new())?;
        node.set_link(Link::Down);
        let cache = DistributedCache::<u32, u32>::builder()
            .namespace("mtaio")
            .node("cache-1", node)
            .build(&Web)?;

        Ok::<_, ConfigError>(cache.remove(&1).await.is_err())
    });
    Ok(has_failed.await??)
}

/// Sends the words to the service in the background, two in each call. Returns the number of calls.
///
/// The words are put outside any task, as an event handler would put them.
#[wasm_bindgen]
pub async fn write_in_batches(words: String) -> Result<f64, JsError> {
    let calls = put_and_shut_down(&words)?;
    Ok(calls.await??)
}

fn put_and_shut_down(words: &str) -> Result<Task<Result<f64, FlushError>>, JsError> {
    let write = |words: Vec<String>| local(async move { answer(&words.join(" ")).await.map(drop) });
    let backoff = Backoff::constant(Duration::from_millis(5));
    let writer = BatchWriter::builder(&Web, 2).backoff(backoff).build(write, |_| false)?;
    for word in words.split(' ') {
        writer.try_put(word.to_owned())?;
    }

    Ok(Web.spawn(async move {
        writer.shutdown(Duration::from_mins(1)).await.map(|()| writer.stats().calls as f64)
    }))
}

/// Starts a task that sleeps, and returns without waiting for it.
#[wasm_bindgen]
pub fn start_sleeping(millis: u32) {
    Web.spawn(Web.sleep(Duration::from_millis(millis.into()))).detach();
}

/// Runs `count` tasks that sleep twice each. Returns how many of them woke up, and not too early.
#[wasm_bindgen]
pub async fn sleep_in_tasks(count: u32, millis: u32) -> u32 {
    let sleeper = async |time: Duration| {
        let start = Web.now();
        Web.sleep(time / 2).await;
        Web.sleep(time / 2).await;
        Web.now() - start >= time
    };
    let time = |number: u32| Duration::from_millis((millis + number % 20).into());
    let tasks: Vec<_> = (0..count).map(|number| Web.spawn(sleeper(time(number)))).collect();
    let mut woken = 0;
    for task in tasks {
        woken += u32::from(task.await.unwrap_or(false));
    }
    woken
}

/// Yields in a loop until a sleep in another task has ended. Returns whether it did.
#[wasm_bindgen]
pub async fn yield_until_a_sleep_ends() -> bool {
    let sleeper = Web.spawn(Web.sleep(Duration::from_millis(5)));
    let yielding = Web.spawn(async move {
        for _ in 0..200_000 {
            if sleeper.is_finished() {
                return true;
            }
            Web.yield_now().await;
        }
        false
    });
    yielding.await.unwrap_or(false)
}
