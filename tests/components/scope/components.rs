//! Each of our components takes one `add`, closes in time, and reports exactly what it has lost.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use anyhow::{Result, bail};
use mtaio::batch::{BatchWriter, Batcher, Debouncer};
use mtaio::cache::{DistributedCache, FaultNode, LayeredCache, Link, MemoryNode, NodeFaults};
use mtaio::monitor::{Alert, Monitor, Severity};
use mtaio::pipeline::{PipelineError, Stage, pipeline};
use mtaio::queue::Overflow;
use mtaio::scope::AsyncClose;
use mtaio::time::timeout;
use mtaio::{
    CancellationToken, DynRuntime, EventEmitter, GiveUp, ResourceScope, Runtime, RuntimeExt,
    TaskExecutor,
};
use mtaio_test::{in_virtual_time, on_every_runtime};

on_every_runtime! {
    healthy_and_slow_components_lose_nothing,
    a_component_whose_calls_hang_says_what_it_has_lost,
    a_component_whose_calls_fail_says_what_it_has_lost,
    clones_of_an_open_pipeline_shut_down_together,
    an_open_pipeline_reports_a_stage_that_fails_or_hangs_in_its_close,
    a_debouncer_reports_an_evicted_value,
    a_monitor_reports_an_alert_that_it_dropped_earlier,
    a_component_in_an_arc_closes_while_handlers_still_hold_it,
}

in_virtual_time! {
    a_component_reports_its_loss_before_the_scope_cuts_it_off,
    without_a_limit_a_component_gets_thirty_seconds,
    a_slow_component_may_use_its_whole_share,
    the_callers_deadline_does_not_shorten_a_close,
    a_scope_that_is_dropped_at_any_await_still_closes_its_component,
}

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_hours(1);
const ITEMS: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Writer,
    Debouncer,
    Batcher,
    Pipeline,
    Subscription,
    Monitor,
    Executor,
    DistributedCache,
    LayeredCache,
}

/// Each component, with its message after calls that hang.
const KINDS: [(Kind, &str); 9] = [
    (Kind::Writer, "not all items were written: 3 discarded, 0 still pending"),
    (Kind::Debouncer, "not all values were saved: 3 unsaved, 0 evicted"),
    (Kind::Batcher, "not all batches ended: 1 unfinished, 3 calls waiting"),
    (Kind::Pipeline, "not all calls ended: 3 unfinished"),
    (Kind::Subscription, "not all events were handled: 0 failed, 3 unfinished"),
    (Kind::Monitor, "not all alerts were delivered: 3 undelivered, 0 dropped"),
    (Kind::Executor, "not all tasks succeeded: 3 "), // A thread that is paused makes one stuck.
    (Kind::DistributedCache, "not all removals reached their nodes: 3 pending"),
    (Kind::LayeredCache, "not all removals reached their nodes: 3 pending"),
];

#[derive(Clone, Copy, Debug)]
enum Health {
    Takes(Duration),
    Fails,
    Hangs,
}

/// The dependency of a component. It counts the items that it has stored.
#[derive(Clone)]
struct Sink {
    rt: DynRuntime,
    health: Health,
    stored: Arc<AtomicU32>,
    /// Ends the calls that hang, since closing a batcher or a pipeline cancels none.
    release: CancellationToken,
}

impl Sink {
    fn new(rt: &impl Runtime, health: Health) -> Self {
        let release = CancellationToken::new();
        Self { rt: DynRuntime::new(rt), health, stored: Arc::default(), release }
    }

    async fn store(&self, items: usize) -> Result<()> {
        match self.health {
            Health::Takes(time) => self.rt.sleep(time).await,
            Health::Fails => bail!("the sink is down"),
            Health::Hangs => {
                self.release.cancelled().await;
                bail!("the test has ended");
            }
        }
        self.stored.fetch_add(items as u32, Ordering::SeqCst);
        Ok(())
    }

    fn stored(&self) -> u32 {
        self.stored.load(Ordering::SeqCst)
    }
}

/// A component with three unfinished items, and the calls that wait for it.
struct Loaded {
    scope: ResourceScope,
    sink: Sink,
    /// Returns the pending removals of a cache, which has no sink.
    removals: Option<Box<dyn Fn() -> usize + Send>>,
    callers: TaskExecutor,
}

impl Loaded {
    async fn new(rt: &impl Runtime, kind: Kind, health: Health, limit: Option<Duration>) -> Self {
        let scope = ResourceScope::new(rt);
        let scope = match limit {
            Some(limit) => scope.close_within(limit).expect("the limit should be valid"),
            None => scope,
        };
        let sink = Sink::new(rt, health);
        let mut loaded = Self { scope, sink, removals: None, callers: TaskExecutor::new(rt) };
        loaded.add(kind).await.expect("the component should accept its items");
        loaded
    }

    async fn add(&mut self, kind: Kind) -> Result<()> {
        let rt = self.sink.rt.clone();
        let sink = self.sink.clone();
        match kind {
            Kind::Writer => {
                let write = async move |rows: Vec<u32>| sink.store(rows.len()).await;
                let writer = BatchWriter::builder(&rt, 100).max_delay(HOUR);
                let writer = writer.build(write, |_: &anyhow::Error| false)?;
                (0..ITEMS).try_for_each(|item| writer.try_put(item))?;
                self.scope.add("it", writer);
            }
            Kind::Debouncer => {
                let save = async move |_: (u32, ())| sink.store(1).await;
                let debouncer = Debouncer::builder(&rt, HOUR, HOUR).build(save)?;
                (0..ITEMS).try_for_each(|item| debouncer.put(item, ()))?;
                self.scope.add("it", debouncer);
            }
            Kind::Batcher => {
                let send = async move |items: Vec<u32>| {
                    let sent = sink.store(items.len()).await.map_err(|error| error.to_string());
                    vec![sent; items.len()]
                };
                let batcher = Batcher::builder_in_order(&rt, send).max_delay(HOUR).build()?;
                for item in 0..ITEMS {
                    start_call(&self.callers, batcher.call(item)).await;
                }
                self.scope.add("it", batcher);
            }
            Kind::Pipeline => {
                let entered = Arc::new(AtomicU32::new(0));
                let seen = Arc::clone(&entered);
                let store = async move |_: u32| {
                    seen.fetch_add(1, Ordering::SeqCst);
                    sink.store(1).await
                };
                let opened = pipeline::<anyhow::Error>().then(store).open(&rt).await?;
                for item in 0..ITEMS {
                    let opened = opened.clone();
                    self.callers.spawn(async move { opened.process(item).await.is_ok() }).detach();
                }
                while entered.load(Ordering::SeqCst) < ITEMS {
                    rt.sleep(MILLISECOND).await;
                }
                self.scope.add("it", opened);
            }
            Kind::Subscription => {
                let emitter = EventEmitter::new();
                let handle = async move |_: &u32| sink.store(1).await;
                let items = emitter.named::<u32>("item");
                self.scope.add("it", items.subscribe_buffered(&rt, Overflow::Block(9), handle)?);
                for item in 0..ITEMS {
                    assert!(emitter.emit_named("item", item).await.is_ok());
                }
            }
            Kind::Monitor => {
                let page = async move |_: &Alert| sink.store(1).await;
                let monitor = Monitor::builder(&rt).without_system().on_alert(page).start()?;
                (0..ITEMS).for_each(|_| monitor.alert(Severity::Critical, "the disk is full"));
                self.scope.add("it", monitor);
            }
            Kind::Executor => {
                let executor = TaskExecutor::new(&rt);
                for _ in 0..ITEMS {
                    let sink = sink.clone();
                    executor.spawn_background("store", async move { sink.store(1).await });
                }
                self.scope.add("it", executor);
            }
            Kind::DistributedCache | Kind::LayeredCache => self.add_cache(kind).await?,
        }
        Ok(())
    }

    /// The node misses three removals, and then returns, stays down or falls silent.
    async fn add_cache(&mut self, kind: Kind) -> Result<()> {
        let rt = self.sink.rt.clone();
        let node = FaultNode::new(&rt, MemoryNode::new(&rt, 1 << 20)?, NodeFaults::new())?;
        let cache = DistributedCache::<u32, u32>::builder().namespace("items");
        let cache = cache.node("node", node.clone()).build(&rt)?;
        node.set_link(Link::Down);
        for item in 0..ITEMS {
            assert!(cache.remove(&item).await.is_err());
        }

        match self.sink.health {
            Health::Takes(time) => {
                let outage = rt.sleep(time);
                let recover = async move {
                    outage.await;
                    node.set_link(Link::Up);
                };
                self.callers.spawn(recover).detach();
            }
            Health::Fails => {}
            Health::Hangs => node.set_link(Link::Silent),
        }

        if kind == Kind::LayeredCache {
            self.scope.add("it", LayeredCache::builder(&cache).local_ttl(SECOND).build()?);
        } else {
            self.scope.add("it", cache.clone());
        }
        self.removals = Some(Box::new(move || cache.stats().removals_pending));
        Ok(())
    }

    /// Returns the scope's error, and the number of items that are done by then.
    async fn close(self) -> (Option<String>, u32) {
        let Self { scope, sink, removals, callers: _callers } = self;
        let error = scope.close().await.err().map(|error| error.to_string());
        sink.release.cancel();
        (error, done(&sink, removals.as_deref()))
    }
}

fn done(sink: &Sink, removals: Option<&(dyn Fn() -> usize + Send)>) -> u32 {
    removals.map_or_else(|| sink.stored(), |pending| ITEMS - pending() as u32)
}

/// Polls `call` once, and leaves the rest to a task.
async fn start_call(callers: &TaskExecutor, call: impl Future<Output: Send> + Send + 'static) {
    let mut call = Box::pin(call);
    assert!(futures::poll!(call.as_mut()).is_pending());
    callers.spawn(async move { drop(call.await) }).detach();
}

/// Closes the component itself, so that a paused thread can't make a scope cut it off.
async fn error_within(resource: impl AsyncClose, limit: Duration) -> String {
    let error = resource.close_in(limit).await.expect_err("closing should fail");
    mtaio::with_causes(&*error.into())
}

async fn healthy_and_slow_components_lose_nothing<R: Runtime>(rt: R) {
    let close = async |kind, time| {
        let loaded = Loaded::new(&rt, kind, Health::Takes(time), Some(HOUR)).await;
        assert_eq!(loaded.close().await, (None, ITEMS), "{kind:?}, with calls of {time:?}");
    };
    let times = [Duration::ZERO, 20 * MILLISECOND];
    let cases = KINDS.iter().flat_map(|(kind, _)| times.map(|time| close(*kind, time)));
    futures::future::join_all(cases).await;
}

/// On real threads, a pause can let the scope's own limit expire first. That is an error too.
async fn assert_reported(rt: &impl Runtime, kind: Kind, health: Health, loss: &str) {
    let (error, done) = Loaded::new(rt, kind, health, Some(SECOND / 2)).await.close().await;
    let error = error.unwrap_or_else(|| panic!("{kind:?} should report its loss"));
    assert!(error.contains(loss) || error.contains("not done within"), "{kind:?}: {error}");
    assert_eq!(done, 0);
}

async fn a_component_whose_calls_hang_says_what_it_has_lost<R: Runtime>(rt: R) {
    let cases = KINDS.map(|(kind, loss)| assert_reported(&rt, kind, Health::Hangs, loss));
    futures::future::join_all(cases).await;
}

async fn a_component_whose_calls_fail_says_what_it_has_lost<R: Runtime>(rt: R) {
    let check = async |(kind, loss)| match kind {
        // Their callers get the errors.
        Kind::Batcher | Kind::Pipeline => {
            let loaded = Loaded::new(&rt, kind, Health::Fails, Some(HOUR)).await;
            assert_eq!(loaded.close().await, (None, 0), "{kind:?}");
        }
        Kind::Subscription | Kind::Executor => {
            let (error, _) = Loaded::new(&rt, kind, Health::Fails, Some(HOUR)).await.close().await;
            assert!(error.is_some_and(|error| error.contains(": 3 failed")), "{kind:?}");
        }
        _ => assert_reported(&rt, kind, Health::Fails, loss).await,
    };
    futures::future::join_all(KINDS.map(check)).await;
}

async fn a_component_reports_its_loss_before_the_scope_cuts_it_off<R: Runtime>(rt: R) {
    for (kind, loss) in KINDS {
        for limit in [SECOND / 10, 10 * SECOND] {
            let loaded = Loaded::new(&rt, kind, Health::Hangs, Some(limit)).await;
            let start = rt.now();
            let (error, _) = loaded.close().await;
            assert!(error.as_ref().is_some_and(|it| it.contains(loss)), "{kind:?}: {error:?}");
            assert!(rt.now() - start < limit, "{kind:?}");
        }
    }
}

async fn without_a_limit_a_component_gets_thirty_seconds<R: Runtime>(rt: R) {
    for (kind, loss) in KINDS {
        let loaded = Loaded::new(&rt, kind, Health::Hangs, None).await;
        let start = rt.now();
        let (error, _) = loaded.close().await;
        assert!(error.as_ref().is_some_and(|it| it.contains(loss)), "{kind:?}: {error:?}");

        let took = rt.now() - start;
        assert!((29 * SECOND..31 * SECOND).contains(&took), "{kind:?} took {took:?}");
    }
}

async fn a_slow_component_may_use_its_whole_share<R: Runtime>(rt: R) {
    for (kind, _) in KINDS {
        // One at a time, the three calls take 24 s.
        let loaded = Loaded::new(&rt, kind, Health::Takes(8 * SECOND), Some(28 * SECOND)).await;
        assert_eq!(loaded.close().await, (None, ITEMS), "{kind:?}");
    }
}

async fn the_callers_deadline_does_not_shorten_a_close<R: Runtime>(rt: R) {
    for (kind, _) in KINDS {
        let loaded = Loaded::new(&rt, kind, Health::Takes(SECOND), None).await;
        let mut closing = pin!(loaded.close());
        let Ok(closed) = timeout(&rt, MILLISECOND, closing.as_mut()).await else {
            assert_eq!(closing.await, (None, ITEMS), "{kind:?}");
            continue;
        };
        panic!("{kind:?} ended at the deadline, with {closed:?}");
    }
}

async fn a_scope_that_is_dropped_at_any_await_still_closes_its_component<R: Runtime>(rt: R) {
    for (kind, _) in KINDS {
        for polls in 0..5 {
            let loaded = Loaded::new(&rt, kind, Health::Takes(SECOND), None).await;
            let Loaded { scope, sink, removals, callers: _callers } = loaded;
            let mut closing = Box::pin(scope.close());
            let mut left = 0..polls;
            let poll = poll_fn(|cx| match left.next() {
                Some(_) => closing.as_mut().poll(cx).map(drop),
                None => Poll::Ready(()),
            });
            poll.await;
            drop(closing);

            rt.sleep(30 * SECOND).await;
            assert_eq!(done(&sink, removals.as_deref()), ITEMS, "{kind:?}, after {polls} polls");
        }
    }
}

/// A stage that stores one item when it is closed.
struct Flush(Sink);

impl Stage<u32> for Flush {
    type Out = u32;
    type Err = anyhow::Error;

    async fn process(&self, item: u32) -> Result<u32> {
        Ok(item)
    }

    async fn close(&self) -> Result<()> {
        self.0.store(1).await
    }
}

async fn clones_of_an_open_pipeline_shut_down_together<R: Runtime>(rt: R) {
    let sink = Sink::new(&rt, Health::Takes(MILLISECOND));
    let opened = pipeline::<anyhow::Error>().then(Flush(sink.clone())).open(&rt).await;
    let opened = opened.expect("the pipeline should open");

    drop(opened.clone());
    assert_eq!(opened.process(7).await.ok(), Some(7), "dropping a clone should close nothing");

    opened.clone().close().await.expect("the stage should close");
    assert_eq!(sink.stored(), 1);
    std::assert_matches!(opened.process(7).await, Err(PipelineError::ShutDown));
    opened.close().await.expect("a second close should have no effect");
    assert_eq!(sink.stored(), 1);
}

async fn an_open_pipeline_reports_a_stage_that_fails_or_hangs_in_its_close<R: Runtime>(rt: R) {
    for (health, limit, expected) in [
        (Health::Fails, HOUR, "stage `Flush` failed: the sink is down"),
        (Health::Hangs, MILLISECOND, "the stages did not close within 1ms"),
    ] {
        let sink = Sink::new(&rt, health);
        let opened = pipeline::<anyhow::Error>().then(Flush(sink.clone())).open(&rt);
        let opened = opened.await.expect("the pipeline should open");
        assert_eq!(error_within(opened, limit).await, expected);
        sink.release.cancel();
    }
}

async fn a_debouncer_reports_an_evicted_value<R: Runtime>(rt: R) {
    let save = async |(key, ()): (u32, ())| if key == 0 { Err(GiveUp::new("no")) } else { Ok(()) };
    let debouncer = Debouncer::builder(&rt, HOUR, HOUR).max_keys(1).build(save);
    let debouncer = debouncer.expect("the settings should be valid");
    debouncer.put(0, ()).expect("there should be room");
    assert_eq!(debouncer.flush(HOUR).await, [0]);
    debouncer.put(1, ()).expect("the first value should make room");

    let error = error_within(debouncer, HOUR).await;
    assert_eq!(error, "not all values were saved: 0 unsaved, 1 evicted");
}

async fn a_monitor_reports_an_alert_that_it_dropped_earlier<R: Runtime>(rt: R) {
    let page = async |_: &Alert| Err::<(), _>(GiveUp::new("no such pager"));
    let monitor = Monitor::builder(&rt).without_system().on_alert(page).start();
    let monitor = monitor.expect("the settings should be valid");
    monitor.alert(Severity::Critical, "the disk is full");
    monitor.delivered().await;

    let error = error_within(monitor, HOUR).await;
    assert_eq!(error, "not all alerts were delivered: 0 undelivered, 1 dropped");
}

async fn a_component_in_an_arc_closes_while_handlers_still_hold_it<R: Runtime>(rt: R) {
    let close = async |scope: ResourceScope| -> Result<u32> {
        let sink = Sink::new(&rt, Health::Takes(20 * MILLISECOND));

        let pager = sink.clone();
        let page = async move |_: &Alert| pager.store(1).await;
        let monitor = Arc::new(Monitor::builder(&rt).without_system().on_alert(page).start()?);
        scope.add("monitor", Arc::clone(&monitor));
        monitor.alert(Severity::Critical, "the disk is full");

        let emitter = EventEmitter::new();
        let mailer = sink.clone();
        let mail = async move |_: &u32| mailer.store(1).await;
        let orders = emitter.named::<u32>("order");
        let mails = Arc::new(orders.subscribe_buffered(&rt, Overflow::Block(9), mail)?);
        scope.add("mails", Arc::clone(&mails));
        assert!(emitter.emit_named("order", 7_u32).await.is_ok());

        let stages = pipeline::<anyhow::Error>().then(Flush(sink.clone()));
        let stages = Arc::new(stages.open(&rt).await.expect("the pipeline should open"));
        scope.add("stages", Arc::clone(&stages));

        let table = sink.clone();
        let write = async move |rows: Vec<u32>| table.store(rows.len()).await;
        let writer = BatchWriter::builder(&rt, 100).max_delay(HOUR);
        let writer = Arc::new(writer.build(write, |_: &anyhow::Error| false)?);
        scope.add("rows", Arc::clone(&writer));
        writer.try_put(7)?;

        let executor = Arc::new(TaskExecutor::new(&rt));
        scope.add("tasks", Arc::clone(&executor));

        scope.close().await?;
        assert!(!monitor.is_running());
        Ok(sink.stored())
    };

    let limited = ResourceScope::new(&rt).close_within(HOUR).expect("the limit should be valid");
    for scope in [ResourceScope::new(&rt), limited] {
        assert_eq!(close(scope).await.expect("nothing should be lost"), 4);
    }
}
