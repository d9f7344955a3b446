//! A pipeline that outlives the runtime that set its stages up.

use futures_util::stream;
use mtaio::CancellationToken;
use mtaio::pipeline::{Stage, pipeline};
use mtaio_test::{Host, Sim, SmolOwn, TokioCurrentThread, TokioMultiThread, poll_once, watched};

struct Flush(CancellationToken);

impl Stage<u64> for Flush {
    type Out = u64;
    type Err = String;

    async fn process(&self, n: u64) -> Result<u64, String> {
        Ok(n)
    }

    async fn close(&self) -> Result<(), String> {
        self.0.cancel();
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq)]
enum LastUser {
    ShutsDown,
    DropsItsGuard,
    EndsItsRun,
    DropsItsRun,
}

fn flushes<H: Host>(last: LastUser) {
    let flushed = CancellationToken::new();
    let rows = pipeline::<String>().then(Flush(flushed.clone())).build().expect("valid settings");
    let first = H::run(async |rt| rows.open(&rt).await.expect("the setup should succeed"));

    H::run(async |rt| {
        if matches!(last, LastUser::ShutsDown | LastUser::DropsItsGuard) {
            let second = rows.open(&rt).await.expect("the stages should be open");
            drop(first);
            assert_eq!(second.process(1).await.ok(), Some(1));
            if last == LastUser::ShutsDown {
                second.shutdown().await.expect("the stages should close");
            }
        } else {
            let stop = CancellationToken::new();
            let mut run = rows.run(&rt, stream::pending()).until(&stop).into_future();
            assert!(poll_once(&mut run).await.is_pending());
            drop(first);
            if last == LastUser::EndsItsRun {
                stop.cancel();
                assert!(run.await.close_errors.is_empty());
            }
        }
        flushed.cancelled().await;
    });
}

#[test]
fn the_last_user_closes_the_stages_on_its_own_runtime() {
    use LastUser::{DropsItsGuard, DropsItsRun, EndsItsRun, ShutsDown};

    for last in [ShutsDown, DropsItsGuard, EndsItsRun, DropsItsRun] {
        watched("two runtimes", move || {
            flushes::<Sim>(last);
            flushes::<TokioCurrentThread>(last);
            flushes::<TokioMultiThread>(last);
            flushes::<SmolOwn>(last);
        });
    }
}
