//! Sources that own something that the stages need.

use futures_util::future::join;
use futures_util::{Stream, StreamExt, stream};
use mtaio::pipeline::{BoxPipeline, Parallel, RunEnd, Stage, pipeline};
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms};

use super::Record;

in_virtual_time!(
    seeds = 5;
    a_kept_source_outlives_the_stages_whatever_ends_the_run,
    a_borrowed_source_outlives_the_stages,
    by_default_a_stop_during_a_read_drops_the_source,
    a_dropped_run_drops_its_kept_source,
);

type Log = Record<&'static str>;

const BROKEN: u64 = 4;
const KEPT: [&str; 6] = ["upload", "upload", "upload", "upload", "close", "remove"];

struct Folder(Log);

impl Drop for Folder {
    fn drop(&mut self) {
        self.0.push("remove");
    }
}

/// Yields `count` files, and then waits for more.
fn files(count: u64, log: &Log) -> impl Stream<Item = u64> + use<> {
    let folder = Folder(log.clone());
    stream::iter(0..count).chain(stream::pending()).inspect(move |_| {
        let _owned = &folder;
    })
}

struct Upload<R>(R, Log);

impl<R: Runtime> Stage<u64> for Upload<R> {
    type Out = ();
    type Err = String;

    async fn process(&self, file: u64) -> Result<(), String> {
        self.0.sleep(ms(10)).await;
        if file == BROKEN {
            return Err("unreadable".to_owned());
        }
        self.0.sleep(ms(90)).await;
        self.1.push("upload");
        Ok(())
    }

    async fn close(&self) -> Result<(), String> {
        self.1.push("close");
        Ok(())
    }
}

fn uploads<R: Runtime>(rt: &R) -> (BoxPipeline<u64, (), String>, Log) {
    let log = Log::default();
    let upload = Upload(rt.clone(), log.clone());
    let uploads =
        pipeline::<String>().map(|file: u64| file).map_async(Parallel::unordered(8), upload);
    (uploads.build().expect("valid settings").boxed(), log)
}

async fn a_kept_source_outlives_the_stages_whatever_ends_the_run<R: Runtime>(rt: R) {
    for end in [RunEnd::Cancelled, RunEnd::TimeUp, RunEnd::Failed, RunEnd::Finished] {
        let (uploads, log) = uploads(&rt);
        let stop = CancellationToken::new();
        let run = match end {
            RunEnd::Cancelled => uploads.run(&rt, files(4, &log)).until(&stop),
            RunEnd::TimeUp => uploads.run(&rt, files(4, &log)).within(ms(10)),
            RunEnd::Failed => uploads.run(&rt, files(5, &log)),
            _ => uploads.run(&rt, files(4, &log).take(4)),
        };

        let (report, ()) = join(run.keep_source().into_future(), async {
            rt.sleep(ms(10)).await;
            stop.cancel();
        })
        .await;
        assert_eq!((report.end, log.all()), (end, KEPT.to_vec()));
    }
}

async fn a_borrowed_source_outlives_the_stages<R: Runtime>(rt: R) {
    let (uploads, log) = uploads(&rt);
    let mut files = files(4, &log);
    assert_eq!(uploads.run(&rt, &mut files).within(ms(10)).await.delivered, 4);
    drop(files);
    assert_eq!(log.all(), KEPT);
}

async fn by_default_a_stop_during_a_read_drops_the_source<R: Runtime>(rt: R) {
    let (uploads, log) = uploads(&rt);
    assert_eq!(uploads.run(&rt, files(1, &log)).within(ms(10)).await.delivered, 1);
    assert_eq!(log.all(), ["remove", "upload", "close"]);
}

async fn a_dropped_run_drops_its_kept_source<R: Runtime>(rt: R) {
    let (uploads, log) = uploads(&rt);
    let run = uploads.run(&rt, files(4, &log)).keep_source();
    assert!(mtaio::time::timeout(&rt, ms(20), run.into_future()).await.is_err());
    rt.sleep(ms(200)).await;
    assert_eq!(log.all(), ["remove", "close"]);
}
