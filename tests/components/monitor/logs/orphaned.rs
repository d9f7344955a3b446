//! Policies and blocking stages warn when their runtime has shut down.

use std::future::pending;
use std::pin::pin;
use std::task::{Context, Waker};

use futures::{StreamExt as _, stream};
use mtaio::pipeline::{Blocking, pipeline};
use mtaio::policy::{Always, Policy, PolicySettings};
use mtaio::time::timeout;
use mtaio::{DynRuntime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::log::set_subscriber;
use mtaio_test::{Host, LONG, SmolOwn, TokioCurrentThread, block_on, ms};
use mtaio_tokio::CurrentTokio;

use super::{event_lines, logged, recorder};

const WARNING: &str = "a timeout can't fire because its runtime has shut down";

fn start(call: impl Future) {
    assert!(pin!(call).poll(&mut Context::from_waker(Waker::noop())).is_pending());
}

fn warnings(scenario: impl FnOnce()) -> usize {
    let log = recorder();
    let _guard = set_subscriber(log.clone());
    scenario();

    let lines = event_lines(&log);
    lines.iter().filter(|line| line.starts_with("WARN") && line.ends_with(WARNING)).count()
}

fn each_policy_warns_once<H: Host>() {
    let rt = H::run(async |rt| DynRuntime::new(&rt));
    let builder = || Policy::builder(&rt);
    let settings = PolicySettings::default();
    let policies: [Policy<&str>; 4] = [
        builder().timeout(LONG).build().unwrap(),
        builder().deadline(LONG).build().unwrap(),
        builder().deadline(2 * LONG).timeout(LONG).build().unwrap(),
        builder().settings(&settings, Always).unwrap().build().unwrap(),
    ];
    for policy in policies {
        let without_timer = warnings(|| block_on(policy.run(async |_| Ok(()))).unwrap());
        assert_eq!(without_timer, 0);

        let hang = || start(policy.run(async |_| pending::<Result<(), _>>().await));
        assert_eq!(warnings(hang), 1);
        assert_eq!(warnings(hang), 0);
    }

    let policy = builder().idle_timeout(LONG).build().unwrap();
    let stalls = || {
        let items = async |_| Ok(stream::iter([Ok::<_, &str>(1)]).chain(stream::pending()));
        start(async { policy.run_stream(items).await.unwrap().count().await });
    };
    assert_eq!(warnings(stalls), 1);
    assert_eq!(warnings(stalls), 0);
}

#[test]
fn each_policy_warns_once_on_tokio() {
    each_policy_warns_once::<TokioCurrentThread>();
}

#[test]
fn a_policy_on_current_tokio_warns_outside_tokio() {
    let policy = Policy::builder(&CurrentTokio).timeout(LONG).build().unwrap();
    let hang = || start(policy.run(async |_| pending::<Result<(), &str>>().await));

    TokioCurrentThread::run(async |_| assert_eq!(warnings(hang), 0));
    assert_eq!(warnings(hang), 1);
}

#[test]
fn each_policy_warns_once_on_smol() {
    each_policy_warns_once::<SmolOwn>();
}

#[test]
fn each_policy_warns_once_after_a_simulation() {
    each_policy_warns_once::<mtaio_test::Sim>();
}

#[test]
fn a_policy_on_a_live_runtime_does_not_warn() {
    let (lines, _) = logged(async |rt: Sim| {
        let policy = Policy::builder(&rt).deadline(LONG).timeout(ms(10)).build().unwrap();
        for (time, is_ok) in [(ms(5), true), (ms(50), false)] {
            let rt = rt.clone();
            let call = policy.run(async move |_| {
                rt.sleep(time).await;
                Ok::<_, &str>(())
            });
            assert_eq!(call.await.is_ok(), is_ok);
        }
    });
    assert!(!lines.iter().any(|line| line.contains(WARNING)), "{lines:#?}");
}

#[test]
fn a_blocking_stage_warns_that_it_cannot_run() {
    let gone = TokioCurrentThread::run(async |rt| DynRuntime::new(&rt));
    let stage = Blocking::new(&gone, |n: u32| Ok::<_, String>(n));
    let built = pipeline::<String>().then(stage).build().unwrap();

    let (lines, _) = logged(async |rt: Sim| {
        let run = built.run(&rt, stream::iter([1, 2])).into_future();
        assert!(timeout(&rt, ms(10), run).await.is_err());
    });
    let warning = "WARN [] a blocking stage can't run because its runtime has shut down";
    assert_eq!(lines.iter().filter(|line| *line == warning).count(), 1, "{lines:#?}");
}
