//! Work that outlives a test or a client, as "Libraries" and "Runtimes" describe it.

use std::sync::{Arc, LazyLock};

use futures::FutureExt;
use mtaio::TtlCache;
use mtaio::batch::BatchWriter;
use mtaio_tokio::{CurrentTokio, Tokio};
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;

use crate::support::callers::leave;
use crate::support::{Fault, MINUTE, SECOND, Service};

fn start(rt: &impl mtaio::Runtime) -> BatchWriter<u32> {
    let upload = |_| sleep(SECOND / 1_000).map(anyhow::Ok);
    BatchWriter::builder(rt, 10).build(upload, |_| false).unwrap()
}

async fn write(writer: &BatchWriter<u32>) -> anyhow::Result<()> {
    writer.try_put(7)?;
    Ok(writer.flush(MINUTE).await?)
}

/// Runs on a runtime of its own, as a `#[tokio::test]` does.
fn test(writer: &LazyLock<BatchWriter<u32>>) -> anyhow::Result<()> {
    Builder::new_current_thread().enable_all().build()?.block_on(async { write(writer).await })
}

#[test]
fn a_static_writer_on_the_first_tests_runtime_rejects_later_puts() {
    static WRITER: LazyLock<BatchWriter<u32>> = LazyLock::new(|| start(&CurrentTokio));
    test(&WRITER).unwrap();
    assert_eq!(test(&WRITER).unwrap_err().to_string(), "the queue is closed");
}

#[test]
fn a_writer_on_a_static_runtime_serves_every_test_and_blocking_callers() {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
    static WRITER: LazyLock<BatchWriter<u32>> =
        LazyLock::new(|| start(&Tokio::new(RUNTIME.handle().clone()).unwrap()));

    test(&WRITER).unwrap();
    test(&WRITER).unwrap();
    RUNTIME.block_on(write(&WRITER)).unwrap();
    assert_eq!(WRITER.stats().written, 3);
}

#[tokio::test(start_paused = true)]
async fn a_load_under_finish_loads_within_outlives_its_cache() {
    const ORIGIN: Service = Service("the origin");
    ORIGIN.start_incident(Fault::Delay(10 * SECOND));
    let cache = TtlCache::<u32, ()>::builder(10).finish_loads_within(MINUTE);
    let cache = Arc::new(cache.build(&Tokio::current().unwrap()).unwrap());
    assert!(leave(cache.get_or_refresh(&7, || ORIGIN.call(7))).await.is_none());

    drop(cache);
    sleep(MINUTE).await;
    assert_eq!(ORIGIN.succeeded(), [7]);
}
