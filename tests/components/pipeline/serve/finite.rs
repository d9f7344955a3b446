//! A source that ends while its items are still in flight.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Mutex;

use futures_util::future::join;
use mtaio::pipeline::{Outcome, Parallel, RunEnd, Source, pipeline};
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms};

in_virtual_time!(seeds = 10; only_a_cancellation_starts_the_drain_timer);

struct Files(Mutex<Range<u64>>);

impl Source for Files {
    type Item = u64;
    type Receipt = ();
    type Error = Infallible;

    async fn take(&self) -> Result<Option<(u64, ())>, Infallible> {
        let file = self.0.lock().expect("the lock should not be poisoned").next();
        Ok(file.map(|file| (file, ())))
    }

    async fn settle(&self, (): &(), _: &Outcome) -> Result<(), Infallible> {
        Ok(())
    }
}

async fn only_a_cancellation_starts_the_drain_timer<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let upload = async move |_: u64| {
        clock.sleep(ms(1_500)).await;
        Ok::<_, String>(())
    };
    let uploads = pipeline::<String>().map_async(Parallel::unordered(8), upload);
    let uploads = uploads.build().expect("valid settings");
    let stop = CancellationToken::new();

    let files = Files(Mutex::new(0..5));
    let report = uploads.serve(&rt, &files).until(&stop).drain_within(ms(100)).await;
    assert_eq!((report.end, report.finished), (RunEnd::Finished, 5));

    let files = Files(Mutex::new(0..5));
    let run = uploads.serve(&rt, &files).until(&stop).drain_within(ms(100));
    let cancel = async {
        rt.sleep(ms(500)).await;
        stop.cancel();
    };
    let (report, ()) = join(run.into_future(), cancel).await;
    assert_eq!((report.end, report.given_back), (RunEnd::Cancelled, 5));
}
