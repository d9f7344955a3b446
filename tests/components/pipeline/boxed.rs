use futures_util::stream;
use mtaio::pipeline::{Batch, BoxPipeline, BoxRun, Many, Maybe, StageList, pipeline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::on_every_runtime;

use crate::pipeline::assert_conserved;

on_every_runtime!(seeds = 10; a_boxed_pipeline_behaves_the_same, a_list_is_a_stage, runs_can_be_spawned);

struct Fields {
    one: BoxPipeline<u32, u64, String>,
    maybe: BoxPipeline<u32, u32, String, Maybe>,
    many: BoxPipeline<u32, usize, String, Many>,
}

async fn a_boxed_pipeline_behaves_the_same<R: Runtime>(rt: R) {
    let of_many = async |batch: Vec<u32>| Ok::<_, String>(batch.len());
    let fields = Fields {
        one: pipeline::<String>().map(u64::from).build().expect("valid settings").boxed(),
        maybe: pipeline::<String>().filter(|n| n % 2 == 0).build().expect("valid settings").boxed(),
        many: pipeline::<String>()
            .batch(Batch::size(2), of_many)
            .build()
            .expect("valid settings")
            .boxed(),
    };
    let one = fields.one.open(&rt).await.expect("`open` should succeed");
    assert_eq!(one.process(4).await.expect("`process` should succeed"), 4);
    assert_eq!(one.process_many([1, 2]).await.expect("`process_many` should succeed"), [1, 2]);
    one.close().await.expect("`close` should succeed");
    let maybe = fields.maybe.open(&rt).await.expect("`open` should succeed");
    assert_eq!(maybe.process(3).await.expect("`process` should succeed"), None);
    assert_eq!(maybe.process_many(0..5).await.expect("`process_many` should succeed"), [0, 2, 4]);
    drop(maybe);

    // The type of the run names neither the runtime nor the source.
    let run: BoxRun<'_, u32, usize, String, Many> = fields.many.run(&rt, stream::iter(0..5));
    let (out, report) = run.collect().await;
    assert_eq!(out, [2, 2, 1]);
    assert_conserved(&report);
    let report = fields.maybe.clone().run(&rt, stream::iter(0..5)).await;
    assert_eq!((report.delivered, report.filtered), (3, 2));

    let mut sum = 0;
    let add = |n| {
        sum += n;
        std::future::ready(())
    };
    assert_eq!(delivered(fields.one.run(&rt, stream::iter(1..4)), add).await, 3);
    assert_eq!(sum, 6);
}

/// A body of a generic type is not an `AsyncFnMut`.
async fn delivered<B, Fut>(run: BoxRun<'_, u32, u64, String>, body: B) -> u64
where
    B: FnMut(u64) -> Fut + Send,
    Fut: Future<Output = ()> + Send,
{
    run.for_each(body).await.delivered
}

async fn a_list_is_a_stage<R: Runtime>(rt: R) {
    let mut list = StageList::<u32, String>::new();
    assert!(list.is_empty());
    for by in [2, 3] {
        list.push(async move |n: u32| n.checked_mul(by).ok_or_else(|| format!("times {by}")));
    }
    assert_eq!(list.len(), 2);
    let pipeline = pipeline::<String>().then(list).build().expect("valid settings");
    let open = pipeline.open(&rt).await.expect("`open` should succeed");
    assert_eq!(open.process(7).await.expect("`process` should succeed"), 42);
    let error = open.process(u32::MAX / 4).await.expect_err("the call should fail");
    assert_eq!(error.into_failed().as_deref(), Some("times 3"));
}

/// The compiler has to see that their futures are `Send`, even if the error type has a lifetime.
async fn runs_can_be_spawned<R: Runtime>(rt: R) {
    let odd = async |n: u32| if n % 2 == 1 { Ok(n) } else { Err("even") };
    let pipeline = pipeline::<&str>().then(odd).skip(|_| true).build().expect("valid settings");
    let (own_rt, source) = (rt.clone(), || stream::iter(0..5));
    let task = rt.spawn(async move {
        let delivered = pipeline.run(&own_rt, source()).await.delivered;
        let body = async move |n: u32| assert_eq!(n % 2, 1);
        let report = pipeline.run(&own_rt, source()).for_each(body).await;
        assert_eq!((delivered, report.delivered), (2, 2));
        pipeline.boxed().run(&own_rt, source()).collect().await.0
    });
    assert_eq!(task.await.expect("the task should finish"), [1, 3]);
}
