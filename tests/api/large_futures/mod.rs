//! Large futures fit on a small stack, although a debug build copies them for each wrapper.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::hint::black_box;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{env, thread};

use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio::policy::{Policy, PolicySettings, UnlessPermanent};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime, RuntimeExt, TtlCache};
use mtaio_sim::Sim;

/// Large enough that the frames' other contents, which vary by platform, hardly count.
const FUTURE_SIZE: usize = 256 * 1024;
const MAX_COPIES: usize = 20;
const MINUTE: Duration = Duration::from_secs(60);

static RUNS: AtomicU32 = AtomicU32::new(0);

async fn large<T: Default>() -> anyhow::Result<T> {
    let mut buffer = [0_u8; FUTURE_SIZE];
    std::future::ready(()).await;
    black_box(&mut buffer);
    RUNS.fetch_add(1, Ordering::Relaxed);
    Ok(T::default())
}

/// Reruns the current test in a child process, because a stack overflow aborts.
fn fits<F: Future<Output = ()> + 'static>(runs: u32, program: fn(Sim) -> F) {
    const CHILD: &str = "MTAIO_SMALL_STACK";
    if env::var_os(CHILD).is_some() {
        let small = thread::Builder::new().stack_size(MAX_COPIES * FUTURE_SIZE);
        small.spawn(move || Sim::run(0, |rt| Box::pin(program(rt)))).unwrap().join().unwrap();
        return assert_eq!(RUNS.load(Ordering::Relaxed), runs);
    }
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", thread::current().name().unwrap()]).env(CHILD, "1");
    let output = child.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
}

#[test]
fn under_a_supervisor() {
    fits(4, |rt| async move {
        let tasks = Supervisor::new(&rt, &CancellationToken::new());
        tasks.try_spawn_once("once", large());
        tasks.try_spawn_until_ok("until ok", large);
        tasks.try_spawn_every("every", MINUTE, large::<()>).unwrap();
        let _trigger = tasks.try_spawn_at_fixed_rate("rate", rt.now(), MINUTE, large::<()>);
        rt.sleep(MINUTE / 2).await;
    });
}

#[test]
fn under_the_default_policy() {
    fits(1, |rt| async move {
        let policy = Policy::builder(&rt).settings(&PolicySettings::default(), UnlessPermanent);
        policy.unwrap().build().unwrap().run(|_| large::<()>()).await.unwrap();
    });
}

#[test]
fn in_a_load_and_its_refresh() {
    fits(2, |rt| async move {
        let cache = TtlCache::<u32, u32>::builder(10).default_ttl(MINUTE);
        let cache = Arc::new(cache.stale_while_revalidate(MINUTE * 9).build(&rt).unwrap());
        for _ in 0..2 {
            cache.get_or_refresh(&1, large).await.unwrap();
            rt.sleep(MINUTE * 2).await;
        }
    });
}

#[test]
fn in_a_layered_load() {
    fits(1, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let shared = DistributedCache::<u32, u32>::builder().node("a", node).build(&rt).unwrap();
        LayeredCache::builder(&shared).build().unwrap().get_or_load(&1, large).await.unwrap();
    });
}
