//! Pipeline stages, sinks and sources.

use std::convert::Infallible;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::{StreamExt as _, stream};
use mtaio::pipeline::{Batch, Broker, BrokerSource, Emit, Outcome, Parallel, Reply};
use mtaio::pipeline::{Source, Stage, StageList, Transform, pipeline};
use mtaio::policy::Retry;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_test::on_a_small_stack;
use mtaio_test::stack::{Tokio, large, runs};

use super::{MINUTE, call};

type Error = anyhow::Error;

fn succeed<T>(_: T) -> impl Future<Output = anyhow::Result<()>> {
    call()
}

fn fail(_: u32) -> impl Future<Output = anyhow::Result<()>> {
    large(Err(anyhow::anyhow!("rejected")))
}

fn fail_each(_: Vec<u32>) -> impl Future<Output = Vec<anyhow::Result<()>>> {
    large(vec![Err(anyhow::anyhow!("rejected"))])
}

async fn retried_stage_with_a_sink(rt: Tokio) {
    let stages = pipeline::<Error>()
        .then(fail)
        .retry(&rt, Retry::default())
        .try_dead_letter(succeed, |_| true);
    assert_eq!(stages.build().unwrap().run(&rt, stream::iter([1])).await.dead_lettered, 1);
}

async fn concurrent_stage(rt: Tokio) {
    let stages = pipeline::<Error>().map_async(Parallel::ordered(2), fail);
    let stages = stages.retry(&rt, Retry::default()).try_dead_letter(succeed, |_| true);
    assert_eq!(stages.build().unwrap().run(&rt, stream::iter([1])).await.dead_lettered, 1);
}

async fn unordered_stage(rt: Tokio) {
    let stages = pipeline::<Error>().map_async(Parallel::unordered(2), succeed);
    assert_eq!(stages.build().unwrap().run(&rt, stream::iter([1])).await.delivered, 1);
}

async fn keyed_stage(rt: Tokio) {
    let by_key = Parallel::by_key(2, |item: &u32| *item).across_calls();
    let stages = pipeline::<Error>().map_async(by_key, succeed).retry(&rt, Retry::default());
    assert_eq!(stages.build().unwrap().run(&rt, stream::iter([1, 1])).await.delivered, 2);
}

/// Each stage polls the one before it, so their frames may add up.
async fn several_stages(rt: Tokio) {
    let stages = pipeline::<Error>().then(succeed).then(succeed);
    let stages = stages.map_async(Parallel::ordered(2), succeed).batch(Batch::size(2), succeed);
    assert_eq!(stages.build().unwrap().run(&rt, stream::iter([1])).await.delivered, 1);
}

async fn batch_each(rt: Tokio) {
    let stages = pipeline::<Error>()
        .batch_each(Batch::size(1), fail_each)
        .try_dead_letter(succeed, |_| true);
    assert_eq!(stages.build().unwrap().run(&rt, stream::iter([1])).await.dead_lettered, 1);
}

async fn retried_batch_each(rt: Tokio) {
    let stages = pipeline::<Error>().batch_each(Batch::size(1), fail_each);
    let stages = stages.retry(&rt, Retry::default()).try_dead_letter(succeed, |_| true);
    assert_eq!(stages.build().unwrap().run(&rt, stream::iter([1])).await.dead_lettered, 1);
}

async fn concurrent_batch_each(rt: Tokio) {
    let stages = pipeline::<Error>().batch_each(Batch::size(1).concurrency(2), fail_each);
    let stages = stages.retry(&rt, Retry::default()).try_dead_letter(succeed, |_| true);
    assert_eq!(stages.build().unwrap().run(&rt, stream::iter([1])).await.dead_lettered, 1);
}

/// Each of its futures is large.
#[derive(Clone)]
struct Large;

impl Stage<()> for Large {
    type Out = ();
    type Err = Error;

    fn process(&self, (): ()) -> impl Future<Output = anyhow::Result<()>> + Send {
        call()
    }

    fn setup(&self) -> impl Future<Output = anyhow::Result<()>> + Send {
        call()
    }

    fn close(&self) -> impl Future<Output = anyhow::Result<()>> + Send {
        call()
    }
}

impl Transform<()> for Large {
    type Out = ();
    type Err = Error;

    fn push(
        &mut self,
        (): (),
        _: &mut Emit<()>,
    ) -> impl Future<Output = anyhow::Result<()>> + Send {
        call()
    }

    fn finish(&mut self, _: &mut Emit<()>) -> impl Future<Output = anyhow::Result<()>> + Send {
        call()
    }
}

async fn opened_pipeline(rt: Tokio) {
    let opened = pipeline::<Error>().then(Large).open(&rt).await.unwrap();
    opened.process(()).await.unwrap();
    opened.process_many([()]).await.unwrap();
    opened.shutdown().await.unwrap();
    assert_eq!(runs(), 4);
}

async fn stage_list(rt: Tokio) {
    let mut list = StageList::<(), Error>::new();
    list.push(Large);
    let stages = pipeline::<Error>().then(list).build().unwrap();
    assert!(stages.run(&rt, stream::iter([()])).await.is_complete());
    assert_eq!(runs(), 3);
}

async fn transform(rt: Tokio) {
    let stages = pipeline::<Error>().transform(Large).build().unwrap();
    assert!(stages.run(&rt, stream::iter([()])).await.error.is_none());
    assert_eq!(runs(), 2);
}

async fn for_each(rt: Tokio) {
    let stages = pipeline::<Error>().map(|(): ()| ()).build().unwrap();
    let run = stages.run(&rt, stream::iter([()]));
    assert!(run.for_each(async |()| large(()).await).await.is_complete());
}

async fn boxed_for_each(rt: Tokio) {
    let stages = pipeline::<Error>().map(|(): ()| ()).build().unwrap().boxed();
    assert!(stages.run(&rt, stream::iter([()])).for_each(large).await.is_complete());
}

async fn source_stream(rt: Tokio) {
    let stages = pipeline::<Error>().map(|(): ()| ()).build().unwrap();
    assert_eq!(stages.run(&rt, stream::iter([()]).then(large)).await.delivered, 1);
}

async fn collected_source_stream(rt: Tokio) {
    let stages = pipeline::<Error>().map(|(): ()| ()).build().unwrap();
    assert_eq!(stages.run(&rt, stream::iter([()]).then(large)).collect().await.0, [()]);
}

async fn boxed_source_stream(rt: Tokio) {
    let stages = pipeline::<Error>().map(|(): ()| ()).build().unwrap().boxed();
    assert_eq!(stages.run(&rt, stream::iter([()]).then(large)).await.delivered, 1);
}

/// A source and a broker with one message.
#[derive(Default)]
struct OneMessage {
    is_taken: AtomicBool,
}

impl OneMessage {
    fn next(&self) -> Option<()> {
        (!self.is_taken.swap(true, Ordering::Relaxed)).then_some(())
    }
}

impl Source for OneMessage {
    type Item = ();
    type Receipt = ();
    type Error = Infallible;

    fn take(&self) -> impl Future<Output = Result<Option<((), ())>, Infallible>> + Send {
        large(Ok(self.next().zip(Some(()))))
    }

    fn settle(&self, (): &(), _: &Outcome) -> impl Future<Output = Result<(), Infallible>> + Send {
        large(Ok(()))
    }

    async fn lost(&self, (): &()) {
        large(()).await;
        pending::<()>().await;
    }
}

impl Broker for OneMessage {
    type Message = ();
    type Error = Error;

    fn fetch(&self, _: usize) -> impl Future<Output = anyhow::Result<Vec<()>>> + Send {
        large(Ok(self.next().into_iter().collect()))
    }

    fn attempt(&self, (): &()) -> u32 {
        1
    }

    fn reply(&self, (): &(), _: Reply<'_>) -> impl Future<Output = anyhow::Result<()>> + Send {
        call()
    }
}

async fn served_source(rt: Tokio) {
    let stages = pipeline::<Error>().then(succeed).build().unwrap();
    assert_eq!(stages.serve(&rt, &OneMessage::default()).await.finished, 1);
}

async fn broker(rt: Tokio) {
    let source = BrokerSource::builder(OneMessage::default()).lease(MINUTE).build(&rt).unwrap();
    let stop = CancellationToken::new();
    stop.cancel_on(&rt, rt.sleep(MINUTE * 2));

    // The stage takes long enough for the lease to be renewed.
    let clock = rt.clone();
    let slow = async move |_| {
        clock.sleep(MINUTE).await;
        anyhow::Ok(())
    };
    let stages = pipeline::<Error>().then(slow).build().unwrap();
    assert_eq!(stages.serve(&rt, &source).until(&stop).await.finished, 1);
}

on_a_small_stack!(
    retried_stage_with_a_sink,
    concurrent_stage,
    unordered_stage,
    keyed_stage,
    several_stages,
    batch_each,
    retried_batch_each,
    concurrent_batch_each,
    opened_pipeline,
    stage_list,
    transform,
    for_each,
    boxed_for_each,
    source_stream,
    collected_source_stream,
    boxed_source_stream,
    served_source,
    broker,
);
