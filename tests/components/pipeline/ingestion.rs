//! `flat_map`, a lookahead and concurrent batches together with retries, dead letters, failures,
//! drains and cancellation.

use futures_util::stream;
use mtaio::pipeline::{Batch, Letter, Parallel, RunEnd, pipeline};
use mtaio::policy::Retry;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Census, WORKER, done_or_dropped, ms, survives};

use super::{Record, assert_conserved};

const FILES: u64 = 7;

/// A file, and the number of one of its chunks.
type Chunk = (u64, u64);

/// The API refuses this chunk on every attempt.
const REFUSED: Chunk = (2, 1);

fn chunks(file: u64) -> impl Iterator<Item = Chunk> {
    (0..1 + file % 4).map(move |chunk| (file, chunk))
}

/// What goes wrong in a run, apart from a flaky API.
#[derive(Clone, Copy, Debug)]
struct Plan {
    is_keyed: bool,
    stops_at_failure: bool,
    /// The file whose insert fails, and whether the sink for dead letters fails.
    broken_file: Option<u64>,
    has_broken_sink: bool,
    cancel_after: Option<u64>,
    drain: u64,
}

impl Plan {
    fn draw(rt: &Sim) -> Self {
        let one_in = |n| rt.entropy().is_multiple_of(n);
        Self {
            is_keyed: one_in(2),
            stops_at_failure: one_in(2),
            broken_file: one_in(3).then(|| rt.entropy() % FILES),
            has_broken_sink: one_in(4),
            cancel_after: one_in(2).then(|| rt.entropy() % 20),
            drain: if one_in(2) { 3 } else { 10_000 },
        }
    }
}

async fn ingest(rt: Sim, plan: Plan, stop: CancellationToken, calls: Census) {
    let letters = Record::default();
    let (clock, running) = (rt.clone(), calls.clone());
    let read = async move |chunk: Chunk| {
        let _call = running.enter();
        clock.sleep(ms(clock.entropy() % 4)).await;
        Ok::<_, String>(chunk)
    };
    let (clock, running, tried) = (rt.clone(), calls.clone(), Record::default());
    let embed = async move |batch: Vec<Chunk>| {
        let _call = running.enter();
        clock.sleep(ms(clock.entropy() % 5)).await;
        let result = |chunk| {
            let is_flaky = !tried.all().contains(&chunk) && clock.entropy() % 3 == 0;
            tried.push(chunk);
            if is_flaky || chunk == REFUSED { Err("refused".to_owned()) } else { Ok(chunk) }
        };
        batch.into_iter().map(result).collect::<Vec<_>>()
    };
    let archive = letters.clone();
    let sink = async move |letter: Letter<Chunk, String>| {
        if plan.has_broken_sink {
            return Err("the archive is full".to_owned());
        }
        archive.push(letter.item);
        Ok(())
    };
    let clock = rt.clone();
    let insert = async move |batch: Vec<Chunk>| {
        let _call = calls.enter();
        clock.sleep(ms(clock.entropy() % 3)).await;
        let is_broken = batch.iter().any(|(file, _)| Some(*file) == plan.broken_file);
        if is_broken { Err("no such table".to_owned()) } else { Ok(batch) }
    };

    let retry = Retry::constant(ms(1)).max_attempts(2).any_error().build().expect("valid settings");
    let batch = Batch::size(3).within(ms(2)).concurrency(2);
    let embedding = pipeline::<String>()
        .flat_map(chunks)
        .map_async(Parallel::ordered(2).lookahead(5), read)
        .batch_each(batch, embed);
    let ingestion = if plan.is_keyed {
        let keyed = embedding.by_key(2, |(file, _)| file % 3).retry(&rt, retry);
        keyed.try_dead_letter(sink, |_| true).batch(batch, insert).build().map(|it| it.boxed())
    } else {
        let plain = embedding.retry(&rt, retry);
        plain.try_dead_letter(sink, |_| true).batch(batch, insert).build().map(|it| it.boxed())
    };
    let ingestion = ingestion.expect("valid settings");

    let run = ingestion.run(&rt, stream::iter(0..FILES)).until(&stop).drain_within(ms(plan.drain));
    let run = if plan.stops_at_failure { run } else { run.finish_after_failure() };
    let (batches, report) = run.collect().await;
    let rows = batches.concat();
    assert_conserved(&report);

    let is_stored = |file: &u64| chunks(*file).all(|chunk| rows.contains(&chunk));
    let stored = (0..FILES).filter(is_stored).count() as u64;
    assert_eq!(report.delivered, stored, "{plan:?} {report:?}");
    assert_eq!(report.stages[0].given, rows.len() as u64 + report.lost_outputs, "{plan:?}");
    assert!(letters.all().iter().all(|letter| *letter == REFUSED));
    if report.end == RunEnd::Finished {
        assert_eq!((report.delivered, report.dead_lettered), (FILES - 1, 1), "{plan:?}");
    }
    if plan.drain > 3 && report.error.is_none() {
        assert_eq!(report.unprocessed, 0, "{plan:?}");
    }

    let lane = |chunk: &Chunk| if plan.is_keyed { chunk.0 % 3 } else { 0 };
    for key in 0..3 {
        let of_key: Vec<_> = rows.iter().copied().filter(|row| lane(row) == key).collect();
        assert!(of_key.is_sorted_by(|a, b| a < b), "{plan:?} {rows:?}");
        if plan.stops_at_failure {
            let all = (0..FILES).flat_map(chunks).filter(|chunk| lane(chunk) == key);
            let expected: Vec<_> = all.filter(|chunk| !letters.all().contains(chunk)).collect();
            assert!(expected.starts_with(&of_key), "expected no gap: {plan:?} {rows:?}");
        }
    }
}

#[test]
fn every_file_has_one_outcome_and_is_delivered_only_with_all_of_its_chunks() {
    survives(|rt| async move {
        let (plan, stop, calls) = (Plan::draw(&rt), CancellationToken::new(), Census::default());
        let worker = rt.spawn_named(WORKER, ingest(rt.clone(), plan, stop.clone(), calls.clone()));
        if let Some(after) = plan.cancel_after {
            rt.sleep(ms(after)).await;
            stop.cancel();
        }
        done_or_dropped(worker.await);
        assert_eq!(calls.now(), 0, "every call should have ended or been dropped");
    });
}
