//! Policies that outlive their runtime, such as one in a `static` that several tests use. Operations that
//! wait for a timer return an error immediately, if they can return one.

use futures::{FutureExt as _, StreamExt as _, stream};
use mtaio::batch::{Batcher, BatcherError};
use mtaio::policy::{GaveUp, Policy, PolicyError, Retry};
use mtaio::stream::retry_stream;
use mtaio::time::{Backoff, timeout};
use mtaio_runtime::{Ambient, Instant};
use mtaio_test::{Host, LONG, Sim, SmolOwn, TokioCurrentThread, block_on, ms, watched};

fn a_pause_ends<H: Host>(name: &'static str) {
    let policy: Policy<&str> = H::run(async |rt| {
        let retry = Retry::constant(ms(1)).any_error().build().unwrap();
        Policy::builder(&rt).retry(retry).timeout(LONG).build().unwrap()
    });
    let error =
        watched(name, move || block_on(policy.run(async |_| Err::<(), _>("down")))).unwrap_err();
    match error {
        PolicyError::Exhausted(retries) => {
            assert_eq!((retries.attempts, retries.reason), (1, GaveUp::RuntimeGone));
            assert!(retries.to_string().contains("the runtime is gone"), "{retries}");
        }
        other => panic!("{name}: {other}"),
    }
}

fn a_batch_ends<H: Host>(name: &'static str) {
    let batcher = H::run(async |rt| {
        let double =
            async |inputs: Vec<u32>| inputs.into_iter().map(|n| Ok::<_, ()>(2 * n)).collect();
        let batcher = Batcher::builder_in_order(&rt, double).max_delay(ms(1)).build().unwrap();
        assert_eq!(batcher.call(1).await, Ok(2));
        batcher
    });
    let others = batcher.clone();
    assert_eq!(watched(name, move || block_on(others.call(1))), Err(BatcherError::RuntimeGone));

    // Under a deadline, a wait would ask that runtime for a timer, for which tokio prints a panic.
    let call = Ambient::current().with_deadline(Instant::ZERO).attach(batcher.call(1));
    assert_eq!(call.now_or_never(), Some(Err(BatcherError::RuntimeGone)), "{name}");

    // A loop of such calls lets the timeout around it run.
    let timed_out = watched(name, move || {
        TokioCurrentThread::run(async |rt| {
            let retries = async { while batcher.call(1).await.is_err() {} };
            timeout(&rt, ms(5), retries).await
        })
    });
    assert!(timed_out.is_err());
}

fn a_stream_ends<H: Host>(name: &'static str) {
    let rt = H::run(async |rt| rt);
    let items = watched(name, move || {
        let broken = |_| stream::iter([Ok(1), Err("broken")]);
        let items = retry_stream(&rt, Backoff::constant(ms(1)), broken).unwrap();
        block_on(items.collect::<Vec<Result<u32, &str>>>())
    });
    assert_eq!(items, [Ok(1), Err("broken")]);
}

macro_rules! each {
    ($($name:ident: $host:ty),+) => {$(
        #[test]
        fn $name() {
            a_pause_ends::<$host>(stringify!($name));
            a_batch_ends::<$host>(stringify!($name));
            a_stream_ends::<$host>(stringify!($name));
        }
    )+};
}

each!(tokio: TokioCurrentThread, smol: SmolOwn, sim: Sim);
