//! A stage that fails to close is logged, unless its error is returned.

use std::future::pending;
use std::sync::mpsc::channel;

use futures::stream;
use mtaio::RuntimeExt;
use mtaio::monitor::Registry;
use mtaio::pipeline::{Outcome, Source, Stage, StageList, pipeline};
use mtaio::time::timeout;
use mtaio_sim::net::Net;
use mtaio_test::ms;

use super::{Down, logged};

/// A stage that never closes cleanly. Its name says what else fails.
struct Unclosable(&'static str);

impl Stage<u32> for Unclosable {
    type Out = u32;
    type Err = &'static str;

    async fn setup(&self) -> Result<(), &'static str> {
        if self.0 == "no setup" { Err("refused") } else { Ok(()) }
    }

    async fn process(&self, item: u32) -> Result<u32, &'static str> {
        if self.0 == "no items" { Err("malformed") } else { Ok(item) }
    }

    async fn close(&self) -> Result<(), &'static str> {
        if self.0 == "hangs" { pending().await } else { Err("disk full") }
    }

    fn name(&self) -> &str {
        assert_ne!(self.0, "no name");
        self.0
    }
}

struct Empty;

impl Source for Empty {
    type Item = u32;
    type Receipt = ();
    type Error = Down;

    async fn take(&self) -> Result<Option<(u32, ())>, Down> {
        Ok(None)
    }

    async fn settle(&self, (): &(), _: &Outcome) -> Result<(), Down> {
        Ok(())
    }
}

fn warning(stage: &str) -> String {
    format!("WARN [] a stage failed to close stage={stage:?}")
}

#[test]
fn shutdown_and_close_return_one_error_and_report_the_others() {
    for is_shared in [true, false] {
        let (lines, _) = logged(async |rt| {
            let (report, reported) = channel();
            let rows = pipeline::<&str>().then(Unclosable("a")).then(Unclosable("b"));
            let rows = rows.then(Unclosable("c")).build().unwrap();
            let rows = rows.on_close_error(move |error| report.send(error.to_string()).unwrap());
            let rows = rows.open(&rt).await.unwrap();

            let closed = if is_shared { rows.shutdown().await } else { rows.close().await };

            assert_eq!(closed.unwrap_err().to_string(), "`c`: disk full");
            let reported: Vec<_> = reported.try_iter().collect();
            assert_eq!(reported, ["`b`: disk full", "`a`: disk full"]);
        });
        assert_eq!(lines, [warning("b"), warning("a")]);
    }
}

#[test]
fn a_failed_setup_reports_the_stages_that_it_could_not_close() {
    let (lines, _) = logged(async |rt| {
        let (report, reported) = channel();
        let rows = pipeline::<&str>().then(Unclosable("a")).then(Unclosable("b"));
        let rows = rows.then(Unclosable("no setup")).build().unwrap();
        let rows = rows.on_close_error(move |error| report.send(error.to_string()).unwrap());

        assert_eq!(rows.open(&rt).await.unwrap_err().to_string(), "`no setup`: refused");
        let reported: Vec<_> = reported.try_iter().collect();
        assert_eq!(reported, ["`b`: disk full", "`a`: disk full"]);
    });
    assert_eq!(lines, [warning("b"), warning("a")]);
}

#[test]
fn a_report_logs_nothing_until_its_errors_are_dropped_for_a_result() {
    let rows = || pipeline::<&str>().then(Unclosable("a")).then(Unclosable("no items"));

    let (lines, _) = logged(async |rt| {
        let report = rows().build().unwrap().run(&rt, stream::empty()).await;
        assert_eq!(report.close_errors.len(), 2);
    });
    assert_eq!(lines, [""; 0]);

    let (lines, _) = logged(async |rt| {
        let report = rows().build().unwrap().run(&rt, stream::empty()).await;
        assert_eq!(report.into_result().unwrap_err().to_string(), "`no items`: disk full");
    });
    assert_eq!(lines, [warning("a")]);

    let (lines, _) = logged(async |rt| {
        let report = rows().build().unwrap().run(&rt, stream::iter([1])).await;
        assert_eq!(report.into_result().unwrap_err().to_string(), "`no items`: malformed");
    });
    assert_eq!(lines, [warning("no items"), warning("a")]);

    let (lines, _) = logged(async |rt| {
        let report = rows().build().unwrap().serve(&rt, &Empty).await;
        assert!(report.into_result().unwrap_err().to_string().ends_with("`no items`: disk full"));
    });
    assert_eq!(lines, [warning("a")]);
}

#[test]
fn a_stage_list_logs_the_errors_that_it_does_not_return() {
    let list = |names: [&'static str; 3]| {
        let mut list = StageList::<u32, &str>::new();
        for name in names {
            list.push(Unclosable(name));
        }
        list
    };

    let (lines, _) = logged(async |_| {
        assert_eq!(list(["a", "b", "c"]).close().await, Err("disk full"));
    });
    assert_eq!(lines, [warning("b"), warning("a")]);

    let (lines, _) = logged(async |_| {
        assert_eq!(list(["a", "b", "no setup"]).setup().await, Err("refused"));
    });
    assert_eq!(lines, [warning("b"), warning("a")]);
}

#[test]
fn a_name_that_panics_does_not_hide_the_other_errors_of_a_list() {
    let (lines, _) = logged(async |_| {
        let mut list = StageList::<u32, &str>::new();
        for name in ["a", "no name", "c"] {
            list.push(Unclosable(name));
        }
        assert_eq!(list.close().await, Err("disk full"));
    });
    assert_eq!(lines, [warning(""), warning("a")]);
}

#[test]
fn a_stage_that_hangs_does_not_hide_an_earlier_error() {
    let (lines, _) = logged(async |rt| {
        let rows = pipeline::<&str>().then(Unclosable("hangs")).then(Unclosable("a"));
        let host = Net::new(&rt).host("app");
        let rows = rows.build().unwrap().open(&host).await.unwrap();
        timeout(&rt, ms(10), rows.shutdown()).await.unwrap_err();
        host.crash(); // Drops its tasks, as a runtime does when it shuts down.
    });
    assert_eq!(lines, [warning("a")]);

    let (lines, _) = logged(async |rt| {
        let mut list = StageList::<u32, &str>::new();
        list.push(Unclosable("hangs"));
        list.push(Unclosable("a"));
        timeout(&rt, ms(10), list.close()).await.unwrap_err();
    });
    assert_eq!(lines, [warning("a")]);
}

#[test]
fn each_error_is_counted_once_however_the_pipeline_is_closed() {
    logged(async |rt| {
        let rows = pipeline::<&str>().then(Unclosable("a")).then(Unclosable("b")).build().unwrap();
        let registry = Registry::new();
        registry.watch_pipeline("rows", &rows).unwrap();
        let assert_counted = |count: u32| {
            let expected = format!("mtaio_pipeline_close_errors_total{{name=\"rows\"}} {count}\n");
            let metrics = registry.render();
            assert!(metrics.contains(&expected), "expected {expected} in {metrics}");
        };

        rows.open(&rt).await.unwrap().shutdown().await.unwrap_err();
        assert_counted(2);

        drop(rows.open(&rt).await.unwrap());
        rt.sleep(ms(1)).await;
        assert_counted(4);

        assert_eq!(rows.run(&rt, stream::empty()).await.close_errors.len(), 2);
        assert_counted(6);
    });
}

/// A stage whose close error has a cause, unless it panics.
struct Upload(&'static str);

impl Stage<u32> for Upload {
    type Out = u32;
    type Err = anyhow::Error;

    async fn process(&self, item: u32) -> anyhow::Result<u32> {
        Ok(item)
    }

    async fn close(&self) -> anyhow::Result<()> {
        assert!(self.0 != "panics", "a bug");
        Err(anyhow::anyhow!("disk full").context("can't flush"))
    }

    fn name(&self) -> &str {
        self.0
    }
}

#[test]
fn log_close_errors_logs_each_root_cause_once() {
    for ending in ["shutdown", "drop", "run", "serve"] {
        let (lines, _) = logged(async |rt| {
            let rows = pipeline::<anyhow::Error>().then(Upload("a")).then(Upload("b"));
            let rows = rows.build().unwrap().log_close_errors();
            match ending {
                "shutdown" => assert!(rows.open(&rt).await.unwrap().shutdown().await.is_err()),
                "drop" => drop(rows.open(&rt).await.unwrap()),
                "run" => assert!(rows.run(&rt, stream::empty()).await.into_result().is_err()),
                _ => assert!(rows.serve(&rt, &Empty).await.into_result().is_err()),
            }
            rt.sleep(ms(1)).await;
        });
        let expected =
            ["b", "a"].map(|stage| warning(stage) + r#" error="can't flush: disk full""#);
        assert_eq!(lines, expected, "after {ending}");
    }
}

#[test]
fn a_panic_while_closing_is_logged_with_its_message() {
    let (lines, _) = logged(async |rt| {
        let rows = pipeline::<anyhow::Error>().then(Upload("panics")).then(Upload("b"));
        rows.build().unwrap().open(&rt).await.unwrap().shutdown().await.unwrap_err();
    });
    assert_eq!(lines, [warning("panics") + r#" error="it panicked: a bug""#]);
}
