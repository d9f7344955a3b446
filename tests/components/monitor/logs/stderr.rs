//! Without a subscriber, a loss at exit is printed. Each case runs in a copy of the process.

use std::env;

use mtaio::batch::{BatchWriter, Debouncer};
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::process::this_binary;
use mtaio_test::{Host, LONG, TokioPaused};

const CASE: &str = "MTAIO_STDERR";
const SECRET: &str = "hunter2";

fn exit_with_items(case: &str) {
    let _guard = (case == "subscriber").then(|| set_subscriber(Recorder::warnings()));
    TokioPaused::run(async |rt| {
        let write = async |_: Vec<&'static str>| anyhow::Ok(());
        let writer = BatchWriter::builder(&rt, 100).name(SECRET).build(write, |_| false).unwrap();
        writer.try_put(SECRET).unwrap();
        writer.try_put(SECRET).unwrap();

        let save = async |_: (&'static str, &'static str)| anyhow::Ok(());
        let debouncer = Debouncer::builder(&rt, LONG, None).name(SECRET).build(save).unwrap();
        debouncer.put(SECRET, SECRET).unwrap();

        if case == "shutdown" {
            writer.shutdown(LONG).await.unwrap();
            assert!(debouncer.shutdown(LONG).await.is_empty());
        }
    });
}

#[test]
fn a_loss_is_printed_only_without_a_subscriber() {
    const TEST: &str = "logs::stderr::a_loss_is_printed_only_without_a_subscriber";
    if let Ok(case) = env::var(CASE) {
        return exit_with_items(&case);
    }

    let lost = [
        "mtaio: a batch writer was dropped with 2 pending item(s): await its `shutdown` first",
        "mtaio: a debouncer was dropped with 1 pending item(s): await its `shutdown` first",
    ];
    for (case, expected) in [("dropped", &lost[..]), ("subscriber", &[]), ("shutdown", &[])] {
        let mut copy = this_binary();
        let ended = copy.args(["--exact", TEST, "--nocapture"]).env(CASE, case).output().unwrap();
        assert!(ended.status.success(), "{case}: {ended:?}");

        let text = String::from_utf8_lossy(&ended.stderr);
        let mut lines = Vec::from_iter(text.lines().filter(|line| line.starts_with("mtaio")));
        lines.sort_unstable();
        assert_eq!(lines, expected, "{case}");
    }
}
