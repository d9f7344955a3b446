//! The times of a pipeline's stages while it runs, and its lost outputs.

use futures::future::join_all;
use futures::stream;
use mtaio::RuntimeExt;
use mtaio::monitor::{Page, Registry};
use mtaio::pipeline::{BoxPipeline, Parallel, pipeline};
use mtaio_sim::Sim;
use mtaio_test::ms;

/// A watched pipeline whose items say how many milliseconds their call takes.
fn watched(rt: &Sim) -> (Registry, BoxPipeline<u64, (), String>) {
    let clock = rt.clone();
    let call = async move |millis: u64| {
        clock.sleep(ms(millis)).await;
        Ok::<_, String>(())
    };
    let calls = pipeline::<String>().map_async(Parallel::unordered(4), call).named("embed");
    let calls = calls.build().unwrap().boxed();
    let registry = Registry::new();
    registry.watch_pipeline("import", &calls).unwrap();
    (registry, calls)
}

#[track_caller]
fn assert_gauge(registry: &Registry, name: &str, expected: f64) {
    let labels = [("name", "import"), ("position", "0"), ("stage", "embed")];
    let metrics = registry.gather();
    let value = metrics.get(&format!("mtaio_pipeline_stage_{name}"), &labels).unwrap().as_f64();
    assert!((value - expected).abs() < 1e-6, "{name} is {value}, expected {expected}");
}

#[test]
fn a_hung_call_ages_although_its_run_is_not_polled_and_is_no_problem() {
    Sim::run(0, |rt| async move {
        let (registry, calls) = watched(&rt);
        let page = Page::new(&rt, "shop", &registry);
        let clock = rt.clone();
        let run =
            rt.spawn(async move { calls.run(&clock, stream::iter([3_600_000, 20_000])).await });

        rt.sleep(ms(100_000)).await;
        assert_gauge(&registry, "oldest_call_seconds", 100.0);
        assert_gauge(&registry, "busy_ratio", 120.0 / 400.0);
        assert!(page.problems().is_empty());

        assert_eq!(run.await.unwrap().delivered, 2);
        assert_gauge(&registry, "oldest_call_seconds", 0.0);
        assert_gauge(&registry, "longest_seconds", 3_600.0);
    });
}

#[test]
fn calls_of_process_are_timed_together() {
    Sim::run(0, |rt| async move {
        let (registry, calls) = watched(&rt);
        let calls = calls.open(&rt).await.unwrap();

        let all = join_all([100, 2_000, 300].map(|millis| calls.process(millis)));
        let look = async {
            rt.sleep(ms(1_500)).await;
            assert_gauge(&registry, "oldest_call_seconds", 1.5);
        };
        let (results, ()) = futures::join!(all, look);
        assert!(results.iter().all(Result::is_ok));
        assert_gauge(&registry, "mean_seconds", 0.8);
        assert_gauge(&registry, "busy_ratio", 1.0);
    });
}

#[test]
fn lost_outputs_are_a_problem() {
    Sim::run(0, |rt| async move {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let import = pipeline::<String>()
            .flat_map(|chunks: u64| 0..chunks)
            .then(async |chunk: u64| if chunk == 0 { Ok(()) } else { Err("refused") })
            .skip(|_| true)
            .build()
            .unwrap();
        registry.watch_pipeline("import", &import).unwrap();

        assert_eq!(import.run(&rt, stream::iter([100])).await.lost_outputs, 99);
        let problems: Vec<_> = page.problems().iter().map(ToString::to_string).collect();
        assert!(
            problems.contains(&"import loses outputs of its items: 99".to_owned()),
            "{problems:?}"
        );
    });
}
