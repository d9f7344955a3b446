//! `max_in_flight` uses all of its room, and rejects limits under which a run could hang.

use futures_util::{StreamExt as _, stream};
use mtaio::pipeline::{Batch, BoxPipeline, Emit, Many, Parallel, RunEnd, Transform, pipeline};
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{in_virtual_time, ms};

use super::Record;

in_virtual_time!(seeds = 20; an_item_is_read_as_soon_as_there_is_room);

/// With ordered output, item `n` is read when item `n - limit` has left the body.
async fn an_item_is_read_as_soon_as_there_is_room<R: Runtime>(rt: R) {
    let limit = 1 + (rt.entropy() % 6) as usize;
    let latencies: Vec<u64> = (0..30).map(|_| [1, 1, 3, 40][rt.entropy() as usize % 4]).collect();

    let mut expected = Vec::new();
    let mut ends: Vec<u64> = Vec::new();
    for (n, latency) in latencies.iter().enumerate() {
        let read = n.checked_sub(limit).map_or(0, |earlier| ends[earlier]);
        expected.push(ms(read));
        ends.push((read + latency).max(ends.last().copied().unwrap_or(0)) + 2);
    }

    let clock = rt.clone();
    let wait = async move |latency: u64| {
        clock.sleep(ms(latency)).await;
        Ok::<_, String>(())
    };
    let stages = pipeline::<String>().map_async(Parallel::ordered(50), wait).buffer(50);
    let stages = stages.build().expect("valid settings");

    let began = rt.now();
    let reads = Record::default();
    let source = stream::iter(latencies).inspect(|_| reads.push(rt.now() - began));
    let run = stages.run(&rt, source).max_in_flight(limit).expect("valid limit");
    assert!(run.for_each(async |()| rt.sleep(ms(2)).await).await.is_complete());
    assert_eq!(reads.all(), expected);
}

async fn count(values: Vec<usize>) -> Result<usize, String> {
    Ok(values.len())
}

#[test]
fn a_full_run_can_be_stopped_and_leaves_the_rest_in_the_source() {
    Sim::run(0, |rt| async move {
        let batch = Batch::size(100).within(ms(1_000));
        let stages = pipeline::<String>().batch(batch, count).build().unwrap();
        let token = CancellationToken::new();
        let mut source = stream::iter(0..100);

        let began = rt.now();
        let run = stages.run(&rt, &mut source).until(&token).max_in_flight(3).unwrap();
        let cancel = async {
            rt.sleep(ms(1_500)).await;
            token.cancel();
        };
        let ((batches, report), ()) = futures::join!(run.collect(), cancel);
        assert_eq!((batches, report.end), (vec![3, 3], RunEnd::Cancelled));
        assert_eq!(rt.now(), began + ms(1_500));
        assert_eq!(source.next().await, Some(6));
    });
}

#[test]
fn batches_without_a_time_limit_need_room_to_fill() {
    Sim::run(0, |rt| async move {
        let size = Batch::size;
        let first = |batch| pipeline::<String>().batch(batch, count);
        let each =
            async |values: Vec<usize>| values.into_iter().map(Ok::<_, String>).collect::<Vec<_>>();
        let two = |one, other| first(one).batch(other, count).build().unwrap().boxed();
        let cases: [(usize, BoxPipeline<usize, usize, String, Many>); 6] = [
            (1, two(size(1), size(1))),
            (10, two(size(10).concurrency(4), size(5).within(ms(1)))),
            (41, two(size(10).within(ms(1)), size(5))),
            (50, two(size(10), size(5))),
            (28, first(size(10)).by_key(3, |n| n % 3).build().unwrap().boxed()),
            (
                14,
                pipeline()
                    .batch_each(size(10), each)
                    .batch(size(5), count)
                    .build()
                    .unwrap()
                    .boxed(),
            ),
        ];

        for (lowest, stages) in cases {
            let run = |limit| stages.run(&rt, stream::iter(0..123)).max_in_flight(limit);
            assert_eq!(run(lowest - 1).unwrap_err().field(), "max_in_flight");
            assert_eq!(run(lowest).unwrap().collect().await.1.delivered, 123);
        }
    });
}

#[test]
fn a_transform_rejects_any_limit() {
    #[derive(Clone)]
    struct Absorb;

    impl Transform<u64> for Absorb {
        type Out = u64;
        type Err = String;

        async fn push(&mut self, _: u64, _: &mut Emit<u64>) -> Result<(), String> {
            Ok(())
        }

        async fn finish(&mut self, _: &mut Emit<u64>) -> Result<(), String> {
            Ok(())
        }
    }

    Sim::run(0, |rt| async move {
        let stages = pipeline::<String>().transform(Absorb).build().unwrap();
        let error = stages.run(&rt, stream::empty()).max_in_flight(1_000).unwrap_err();
        assert_eq!(
            error.to_string(),
            "invalid `max_in_flight`: 1000, expected no limit, since a transform may wait for more items"
        );
    });
}
