//! The names and times of stages in a report.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use mtaio::pipeline::{Batch, Letter, Parallel, Stage, pipeline};
use mtaio::policy::Retry;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms};

in_virtual_time!(
    seeds = 3;
    the_table_marks_the_slow_stage,
    rare_slow_calls_have_their_weight_in_the_mean,
    a_slow_source_leaves_no_stage_as_the_bottleneck,
    a_slow_sink_makes_its_stage_busy,
    a_call_that_outlasts_the_drain_is_reported_with_its_age,
    a_name_survives_later_settings_and_appears_in_errors,
);

/// A stage whose latency depends on the item.
struct Takes<R>(R, fn(u64) -> u64);

impl<R: Runtime> Stage<u64> for Takes<R> {
    type Out = u64;
    type Err = String;

    async fn process(&self, n: u64) -> Result<u64, String> {
        let latency = ms(self.1(n));
        if !latency.is_zero() {
            self.0.sleep(latency).await;
        }
        Ok(n)
    }
}

async fn the_table_marks_the_slow_stage<R: Runtime>(rt: R) {
    // The first insert is fast, so timing it alone would hide the others.
    let import = pipeline::<String>()
        .filter(|n: &u64| *n < 60)
        .map_async(Parallel::ordered(4), Takes(rt.clone(), |_| 400))
        .named("embed")
        .then(Takes(rt.clone(), |n| if n == 0 { 10 } else { 2_000 }))
        .named("insert")
        .build()
        .expect("valid settings");

    let report = import.run(&rt, stream::iter(0..70)).await;
    assert_eq!(report.bottleneck().expect("a stage should be busy").name, "insert");
    let expected = "\
stage   taken  given  errors  concurrency     mean  longest  busy
filter     70     60       0            1        -        -     -
embed      60     60       0            4  400.0ms  400.0ms    5%
insert     60     60       0            1     2.0s     2.0s  100%  <- bottleneck";
    assert_eq!(report.stage_table().to_string(), expected);
}

async fn rare_slow_calls_have_their_weight_in_the_mean<R: Runtime>(rt: R) {
    let rare = Takes(rt.clone(), |n| if n % 100 == 7 { 1_000 } else { 0 });
    let lookups = pipeline::<String>().then(rare).build().expect("valid settings");

    let report = lookups.run(&rt, stream::iter(0..1_000)).await;
    let stage = &report.stages[0];
    assert_eq!((stage.mean_latency, stage.longest_latency), (ms(10), ms(1_000)));
}

async fn a_slow_source_leaves_no_stage_as_the_bottleneck<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let write = async move |_: Vec<u64>| {
        clock.sleep(ms(100)).await;
        Ok::<_, String>(())
    };
    let import = pipeline::<String>().batch(Batch::size(1).concurrency(4), write);
    let clock = rt.clone();
    let source = stream::iter(0..9).then(move |_| clock.sleep(ms(100))).map(|()| 1);

    let report = import.build().expect("valid settings").run(&rt, source).await;
    assert!((report.stages[0].busy_share() - 0.9 / 4.0).abs() < 1e-6, "{report:?}");
    assert_eq!(report.bottleneck(), None);
}

async fn a_slow_sink_makes_its_stage_busy<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let refuse = pipeline::<String>()
        .then(async |_: u64| Err::<(), _>("refused".to_owned()))
        .try_dead_letter(
            async move |_: Letter<u64, String>| {
                clock.sleep(ms(30)).await;
                Ok::<_, String>(())
            },
            |_| true,
        );

    let report = refuse.build().expect("valid settings").run(&rt, stream::iter(0..5)).await;
    assert_eq!(report.bottleneck().expect("the stage should be busy").mean_latency, ms(30));
}

async fn a_call_that_outlasts_the_drain_is_reported_with_its_age<R: Runtime>(rt: R) {
    let calls = pipeline::<String>()
        .then(Takes(rt.clone(), |_| 10))
        .map_async(Parallel::unordered(2), Takes(rt.clone(), |_| 60_000))
        .build()
        .expect("valid settings");

    let report = calls.run(&rt, stream::iter(0..2)).within(ms(500)).drain_within(ms(10)).await;
    let ages: Vec<_> = report.stages.iter().map(|stage| stage.oldest_call).collect();
    assert_eq!(ages, [Duration::ZERO, ms(500)]);
    assert!(report.stage_table().to_string().ends_with("(a call was dropped after 500.0ms)"));
}

async fn a_name_survives_later_settings_and_appears_in_errors<R: Runtime>(rt: R) {
    let retry = || Retry::builder().any_error().build().expect("valid settings");
    let each = async |rows: Vec<u64>| rows.into_iter().map(Ok::<_, String>).collect::<Vec<_>>();
    let import = pipeline::<String>()
        .map(|n: u64| n)
        .named("parse")
        .batch_each(Batch::size(2), each)
        .named("embed")
        .by_key(2, |n| n % 2)
        .retry(&rt, retry())
        .skip(|_| true)
        .batch(Batch::size(2), async |_: Vec<u64>| Err::<(), _>("refused".to_owned()))
        .named(format!("insert {}", 1))
        .max_weight(9, |_| 1)
        .retry(&rt, retry())
        .build()
        .expect("valid settings");

    let report = import.run(&rt, stream::iter(0..2)).await;
    let names: Vec<_> = report.stages.iter().map(|stage| stage.name.as_str()).collect();
    assert_eq!(names, ["parse", "embed", "insert 1"]);
    assert_eq!(report.error.expect("the run should fail").to_string(), "`insert 1`: refused");
}
