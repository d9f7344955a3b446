//! `abort_at_failure` and `max_in_flight` with every kind of stage, random settings, and the other
//! ways to stop a run.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{StreamExt as _, stream};
use mtaio::pipeline::{
    Batch, Blocking, BoxPipeline, Emit, Letter, Many, Parallel, RunEnd, RunReport, Transform,
    pipeline,
};
use mtaio::policy::Retry;
use mtaio::{CancellationToken, DynRuntime, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{
    Alive, Census, WORKER, done_or_dropped, first_seeds, ms, on_every_real_runtime, scaled,
    survives,
};

use super::{Record, assert_conserved};

const ITEMS: u64 = 24;

/// The number of places at which an item can fail the run. The last one is the `for_each` body.
const SITES: u64 = 5;

/// The source items that a value was made from. Each is alive as long as any such value is.
#[derive(Clone)]
struct Value(Vec<(u64, Arc<Alive>)>);

impl Value {
    fn ids(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|(id, _)| *id)
    }

    fn id(&self) -> u64 {
        self.0[0].0
    }

    fn merge(values: Vec<Self>) -> Self {
        Self(values.into_iter().flat_map(|value| value.0).collect())
    }

    fn split(self) -> Vec<Self> {
        self.0.into_iter().map(|item| Self(vec![item])).collect()
    }
}

/// Scripts the stages' calls, and observes them.
#[derive(Clone)]
struct World {
    rt: DynRuntime,
    /// The site and the item that fail the run.
    fault: Option<(u64, u64)>,
    has_failed: Arc<AtomicBool>,
    /// Whether a call began or continued after the failure.
    has_worked_on: Arc<AtomicBool>,
    items: Census,
    calls: Census,
}

impl World {
    fn new(rt: &DynRuntime, fault: Option<(u64, u64)>) -> Self {
        Self {
            rt: rt.clone(),
            fault,
            has_failed: Arc::default(),
            has_worked_on: Arc::default(),
            items: Census::default(),
            calls: Census::default(),
        }
    }

    fn below(&self, n: u64) -> u64 {
        self.rt.entropy() % n
    }

    fn size(&self) -> usize {
        1 + self.below(3) as usize
    }

    fn batch(&self) -> Batch {
        let batch = Batch::size(self.size());
        let batch = if self.below(2) == 0 { batch.within(ms(2)) } else { batch };
        if self.below(2) == 0 { batch.concurrency(self.size()) } else { batch }
    }

    fn note_work(&self) {
        self.has_worked_on.fetch_or(self.has_failed.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    async fn work(&self) {
        let _call = self.calls.enter();
        self.note_work();
        match self.below(4) {
            0 => {}
            1 => self.rt.yield_now().await,
            n => self.rt.sleep(ms(n - 1)).await,
        }
        self.note_work();
    }

    fn check(&self, site: u64, value: Value) -> Result<Value, String> {
        self.note_work();
        if value.ids().any(|id| self.fault == Some((site, id))) {
            self.has_failed.store(true, Ordering::SeqCst);
            return Err("on purpose".to_owned());
        }
        Ok(value)
    }

    async fn call(self, site: u64, value: Value) -> Result<Value, String> {
        self.work().await;
        self.check(site, value)
    }
}

/// Rejects some items on every attempt.
fn unless_multiple(of: u64, value: Value) -> Result<Value, String> {
    if (value.id() + 1).is_multiple_of(of) { Err("rejected".to_owned()) } else { Ok(value) }
}

type Stages = BoxPipeline<Value, Value, String, Many>;

fn single_items(world: &World) -> Stages {
    let [first, picky, flaky, sink, mapper, last] = [(); 6].map(|()| world.clone());
    let retry = Retry::constant(ms(1)).any_error().build().expect("valid settings");
    pipeline::<String>()
        .map_async(Parallel::ordered(world.size()).lookahead(6), move |v| first.clone().call(0, v))
        .then(async move |value: Value| {
            picky.work().await;
            unless_multiple(11, value)
        })
        .skip(|_| true)
        .filter(|value| value.id() != 7)
        .buffer(world.size())
        .map_async(
            Parallel::by_key(3, |value: &Value| value.id() % 3),
            async move |value: Value| {
                flaky.work().await;
                unless_multiple(3, value)
            },
        )
        .retry(&world.rt, retry)
        .try_dead_letter(
            async move |letter: Letter<Value, String>| {
                sink.clone().call(1, letter.item).await.map(drop)
            },
            |_| true,
        )
        .flat_map(|value| vec![value.clone(); (value.id() % 4) as usize])
        .map_async(Parallel::unordered(2), Blocking::new(&world.rt, Ok::<Value, String>))
        .map(move |value| mapper.check(2, value).expect("on purpose"))
        .then(move |value| last.clone().call(3, value))
        .build()
        .expect("valid settings")
        .boxed()
}

fn batches(world: &World) -> Stages {
    let [first, merger, flaky, sink, last] = [(); 5].map(|()| world.clone());
    let per_key = Parallel::by_key(3, |value: &Value| value.id() % 2).across_calls();
    let retry = Retry::constant(ms(1)).any_error().build().expect("valid settings");
    pipeline::<String>()
        .map_async(per_key, move |value| first.clone().call(0, value))
        .batch_each(world.batch(), async move |values: Vec<Value>| {
            flaky.work().await;
            values.into_iter().map(|value| unless_multiple(3, value)).collect::<Vec<_>>()
        })
        .by_key(world.size(), |value| value.id() % 3)
        .retry(&world.rt, retry)
        .try_dead_letter(
            async move |letter: Letter<Value, String>| {
                sink.clone().call(1, letter.item).await.map(drop)
            },
            |_| true,
        )
        .batch(world.batch(), move |values| merger.clone().call(2, Value::merge(values)))
        .flat_map(Value::split)
        // Each value that remains keeps its whole batch in flight.
        .filter(|value| value.id() % 4 < 2)
        .batch(world.batch(), move |values| last.clone().call(3, Value::merge(values)))
        .max_weight(4, |value| (value.id() % 3) as usize)
        .build()
        .expect("valid settings")
        .boxed()
}

/// Emits its items in pairs.
#[derive(Clone)]
struct Pairs(World, Vec<Value>);

impl Transform<Value> for Pairs {
    type Out = Value;
    type Err = String;

    async fn push(&mut self, value: Value, out: &mut Emit<Value>) -> Result<(), String> {
        self.1.push(self.0.clone().call(1, value).await?);
        if self.1.len() == 2 {
            out.extend(self.1.drain(..));
        }
        Ok(())
    }

    async fn finish(&mut self, out: &mut Emit<Value>) -> Result<(), String> {
        self.0.work().await;
        out.extend(self.1.drain(..));
        Ok(())
    }
}

fn transforms(world: &World) -> Stages {
    let [first, each, last] = [(); 3].map(|()| world.clone());
    pipeline::<String>()
        .map_async(Parallel::unordered(3), move |value| first.clone().call(0, value))
        .transform(Pairs(world.clone(), Vec::new()))
        .batch_each(world.batch(), async move |values: Vec<Value>| {
            each.work().await;
            // One check for the batch, since a second would count as work after the failure.
            let checked = each.check(2, Value::merge(values.clone()));
            values.into_iter().map(|value| checked.clone().and(Ok(value))).collect::<Vec<_>>()
        })
        .then(move |value| last.clone().call(3, value))
        .build()
        .expect("valid settings")
        .boxed()
}

#[derive(Clone, Copy, Debug, Default)]
struct Options {
    aborts: bool,
    stops: bool,
    max_in_flight: Option<usize>,
    /// When to stop, and how long to drain, in milliseconds.
    drain: Option<(u64, u64)>,
}

/// Returns the ids in the outputs, sorted, and the report.
async fn run(world: &World, stages: &Stages, options: Options) -> (Vec<u64>, RunReport<String>) {
    let reader = world.clone();
    let source = stream::iter(0..ITEMS).then(move |id| {
        let world = reader.clone();
        async move {
            if world.below(4) == 0 {
                world.rt.sleep(ms(1)).await;
            }
            Value(vec![(id, Arc::new(world.items.enter()))])
        }
    });

    let mut run = stages.run(&world.rt, source);
    if options.aborts {
        run = run.abort_at_failure();
    }
    if !options.stops {
        run = run.finish_after_failure();
    }
    if let Some(items) = options.max_in_flight {
        run = run.max_in_flight(items).expect("valid limit");
    }
    if let Some((after, drain)) = options.drain {
        run = run.until(&CancellationToken::new()).within(ms(after)).drain_within(ms(drain));
    }

    let outputs = Record::default();
    let (consumer, record) = (world.clone(), outputs.clone());
    let body = move |value| {
        let (world, outputs) = (consumer.clone(), record.clone());
        async move {
            let value = world.call(SITES - 1, value).await.expect("on purpose");
            value.ids().for_each(|id| outputs.push(id));
        }
    };
    let report = run.for_each(body).await;

    let mut outputs = outputs.all();
    outputs.sort_unstable();
    (outputs, report)
}

fn random_stages(world: &World) -> Stages {
    [single_items, batches, batches, transforms][world.below(4) as usize](world)
}

/// The lowest limit that the stages accept, where a hang is most likely, or a little more.
fn tight_limit(world: &World, stages: &Stages) -> Option<usize> {
    let is_valid = |n: &usize| stages.run(&world.rt, stream::empty()).max_in_flight(*n).is_ok();
    (0..100).find(is_valid).map(|lowest| lowest + [0, 0, 1, 6][world.below(4) as usize])
}

async fn a_healthy_run_has_the_outputs_of_one_without_options<R: Runtime>(rt: R) {
    let world = World::new(&DynRuntime::new(&rt), None);
    let stages = random_stages(&world);
    let max_in_flight = tight_limit(&world, &stages);

    let options = Options { aborts: true, max_in_flight, ..Options::default() };
    let (outputs, report) = run(&world, &stages, options).await;
    assert!(world.items.most() <= max_in_flight.unwrap_or(usize::MAX), "{options:?}");
    assert_eq!((report.end, report.taken, report.unprocessed), (RunEnd::Finished, ITEMS, 0));
    assert_conserved(&report);

    let (expected, plain) = run(&world, &stages, Options::default()).await;
    assert_eq!(outputs, expected);
    assert_eq!((report.skipped, report.dead_lettered), (plain.skipped, plain.dead_lettered));
}

async fn every_item_has_one_outcome_however_the_run_ends<R: Runtime>(rt: R) {
    let fault = (rt.entropy() % SITES, rt.entropy() % ITEMS);
    let world = World::new(&DynRuntime::new(&rt), Some(fault));
    let stages = random_stages(&world);
    let options = Options {
        aborts: world.below(3) > 0,
        stops: world.below(2) == 0,
        max_in_flight: tight_limit(&world, &stages).filter(|_| world.below(2) == 0),
        drain: (world.below(3) == 0).then(|| (world.below(30), world.below(10))),
    };

    let (_, report) = run(&world, &stages, options).await;
    assert_conserved(&report);
    assert_eq!(world.calls.now(), 0, "every call should have ended or been dropped");
    assert!(world.items.most() <= options.max_in_flight.unwrap_or(usize::MAX), "{options:?}");

    let has_failed = world.has_failed.load(Ordering::SeqCst);
    if options.aborts {
        assert_eq!(report.end == RunEnd::Failed, has_failed, "{fault:?} {options:?} {report:?}");
        assert!(!world.has_worked_on.load(Ordering::SeqCst), "{fault:?} {options:?} {report:?}");
    }
    if !has_failed && options.drain.is_none() {
        assert_eq!((report.taken, report.unprocessed), (ITEMS, 0));
    }
}

on_every_real_runtime!(
    a_healthy_run_has_the_outputs_of_one_without_options,
    every_item_has_one_outcome_however_the_run_ends,
);

#[test]
fn healthy_runs_match_with_any_settings() {
    Sim::explore(Explore::new().seeds(first_seeds(scaled(1_000))), |rt| {
        a_healthy_run_has_the_outputs_of_one_without_options(DynRuntime::new(&rt))
    });
}

#[test]
fn failing_runs_keep_their_promises_with_any_settings() {
    Sim::explore(Explore::new().seeds(first_seeds(scaled(3_000))), |rt| {
        every_item_has_one_outcome_however_the_run_ends(DynRuntime::new(&rt))
    });
}

#[test]
fn runs_survive_faults_and_being_dropped() {
    survives(|rt| async move {
        let run = every_item_has_one_outcome_however_the_run_ends(DynRuntime::new(&rt));
        done_or_dropped(rt.spawn_named(WORKER, run).await);
    });
}
