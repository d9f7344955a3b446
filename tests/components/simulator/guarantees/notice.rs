//! A slow run prints one notice. The notice bypasses the test harness, so it is read from a child
//! process.

use std::cell::Cell;
use std::future::pending;
use std::time::Duration;
use std::{env, thread};

use mtaio_runtime::RuntimeExt;
use mtaio_sim::{Explore, Sim};
use mtaio_test::process::this_binary;

use crate::guarantees::common::ms;

const IN_CHILD: &str = "MTAIO_TEST_SLOW_RUNS";

/// Polls beside a stuck task, and blocks the thread for `blocked` halfway through.
#[expect(clippy::disallowed_methods, reason = "the notice depends on real time")]
async fn poller(rt: Sim, blocked: Duration) {
    let _stuck = rt.spawn_named("stuck", pending::<()>());
    for message in ["the first panic", "the second panic"] {
        rt.spawn_named("handler", async move { panic!("{message}") }).await.unwrap_err();
    }
    for tick in 0..400 {
        rt.sleep(ms(1)).await;
        if tick == 200 {
            thread::sleep(blocked);
        }
    }
}

/// Runs each call on a thread with its name. They take up to 20 s, but hardly any CPU time.
fn make_slow_calls() {
    const SLOW: Duration = Duration::from_secs(10);
    let calls: [(&str, fn()); 3] = [
        ("one run", || Sim::run(4, |rt| poller(rt, SLOW))),
        ("two runs", || {
            Sim::explore(Explore::new().seeds(5..6), |rt| poller(rt, SLOW));
        }),
        ("slow reruns", || {
            let runs = Cell::new(0);
            let explored = Sim::try_explore(Explore::new(), async |rt| {
                let is_rerun = runs.replace(runs.get() + 1) == 1;
                poller(rt, if is_rerun { SLOW } else { Duration::ZERO }).await;
                panic!("the last panic");
            });
            explored.unwrap_err();
        }),
    ];
    let spawn = |(name, call): (&str, fn())| thread::Builder::new().name(name.into()).spawn(call);
    for thread in calls.map(spawn) {
        thread.unwrap().join().unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn a_slow_call_prints_one_notice() {
    if env::var_os(IN_CHILD).is_some() {
        return make_slow_calls();
    }

    // Without `--nocapture`, as a user runs it.
    let mut child = this_binary();
    let test = "guarantees::notice::a_slow_call_prints_one_notice";
    child.args(["--exact", test, "--ignored"]).env(IN_CHILD, "1");
    for variable in ["MTAIO_SIM_SEED", "MTAIO_SIM_SEEDS", "MTAIO_SIM_REPLAY"] {
        child.env_remove(variable);
    }
    let output = child.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stderr).unwrap();
    println!("{text}");

    for (call, seed) in [("one run", 4), ("two runs", 5), ("slow reruns", 0)] {
        let start = format!("`{call}` is still running with seed {seed},");
        let notices = text.split("mtaio-sim: ").filter(|notice| notice.starts_with(&start));
        let [notice] = notices.collect::<Vec<_>>()[..] else { panic!("expected one {start}") };
        assert!(notice.contains("first panic:\n    - handler: the first panic\n"), "{notice}");
        assert!(notice.contains("tasks that wait (1):\n    - stuck\n"), "{notice}");
        assert!(notice.contains("`Explore::max_time`"), "{notice}");
    }
}
