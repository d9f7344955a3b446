//! Tasks, events, buffers and pipelines.

use std::sync::{Arc, Mutex};

use futures_util::{FutureExt, StreamExt as _, stream};
use mtaio::event::{Event, EventEmitter, Topics};
use mtaio::monitor::Profiler;
use mtaio::observable::Observable;
use mtaio::pipeline::pipeline;
use mtaio::queue::{Overflow, Queue};
use mtaio::supervisor::{Restart, Supervisor};
use mtaio::time::Backoff;
use mtaio::{CancellationToken, RuntimeExt, StreamExt, TaskExecutor};
use mtaio_test::ms;

use super::{Outage, Service};
use crate::frozen::Freezer;

const fn outcome(fails: bool) -> Result<(), &'static str> {
    if fails { Err("disk full") } else { Ok(()) }
}

pub(super) async fn executor(service: &Service) {
    let Service { rt, tally, .. } = service;
    let executor = TaskExecutor::new(rt);
    let profiler = Profiler::new(rt).keep_last(1).unwrap();
    service.watch("uploads", &executor, TaskExecutor::stats);
    service.watch("uploads", &profiler, Profiler::stats);

    loop {
        let round = service.round().await;
        let fails = service.has(Outage::HandlersFail);
        executor.spawn_background(
            "upload",
            profiler.span("upload").trace(async move { outcome(fails) }),
        );
        let result = executor.run(async move { assert!(!fails, "on purpose") }).await;

        tally.add("executor_started_total uploads", 2);
        tally.add("executor_errors_total uploads", fails);
        tally.add("executor_panics_total uploads", result.is_err());
        tally.set("profiler_kept uploads", 1);
        tally.set("profiler_dropped_total uploads", round - 1);
    }
}

pub(super) async fn supervisor(service: &Service) {
    let Service { rt, tally, .. } = service;
    let restart = Restart::new().backoff(Backoff::constant(ms(100)));
    let tasks = Arc::new(Supervisor::new(rt, &CancellationToken::new()).restart(restart).unwrap());
    service.watch("background", &Arc::downgrade(&tasks), |it| it.upgrade().map(|it| it.stats()));
    let faults = Arc::new(Queue::<()>::unbounded());
    let received = Arc::clone(&faults);
    tasks.try_spawn("sender", move || {
        let received = Arc::clone(&received);
        async move { outcome(received.get().await.is_ok()) }
    });
    tally.set("supervisor_running background sender", 1);

    loop {
        if service.round().await % 4 == 0 && service.has(Outage::HandlersFail) {
            faults.try_put(()).unwrap();
            tally.count("supervisor_errors_total background sender");
            tally.count("supervisor_restarts_total background sender");
        }
    }
}

struct Sold {
    fails: bool,
}

impl Event for Sold {
    const NAME: &'static str = "sold";
}

pub(super) async fn events(service: &Service) {
    let Service { rt, tally, .. } = service;
    let emitter = EventEmitter::new();
    emitter.on(async |sold: &Sold| outcome(sold.fails));
    let audit = async |sold: &Sold| outcome(sold.fails);
    let audit = Arc::new(emitter.of().subscribe_buffered(rt, Overflow::Block(2), audit).unwrap());
    let stock = Observable::new(0);
    let _watch = stock.watch();
    service.watch("events", &emitter, EventEmitter::stats);
    service.watch("audit", &Arc::downgrade(&audit), |it| it.upgrade().map(|it| it.stats()));
    service.watch("stock", &stock, Observable::stats);
    tally.set("emitter_listeners events", 2);
    tally.set("observable_watches stock", 1);

    loop {
        stock.set(service.round().await);
        tally.count("observable_sets_total stock");

        let fails = service.has(Outage::HandlersFail);
        for _ in 0..2 {
            emitter.emit(Sold { fails }).await;
            tally.count("emitter_emitted_total events");
            tally.add("emitter_handled_total events", 2);
            tally.add("emitter_failed_total events", fails);
            tally.count("batch_listener_events_total audit");
            tally.count("batch_listener_batches_total audit");
            tally.add("batch_listener_failed_total audit", fails);
        }
    }
}

/// A queue, a subscriber and a copy of a stream, which each get one item per round.
pub(super) async fn buffers(service: &Service) {
    const CAPACITY: u32 = 3;
    let tally = &service.tally;
    let overflow = Overflow::DropOldest(CAPACITY as usize);
    let queue = Arc::new(Queue::new(overflow).unwrap());
    let topics = Arc::new(Topics::<u32>::new());
    let subscriber = Arc::new(Mutex::new(topics.subscribe("news", overflow).unwrap()));
    let source = Arc::new(Queue::<u32>::unbounded());
    let mut copies = Arc::clone(&source).into_stream().broadcast(2, overflow).unwrap();
    let slow = Arc::new(Mutex::new(copies.remove(1)));
    service.watch("outbox", &queue, |queue| queue.stats());
    service.watch("news", &topics, |topics| topics.stats());
    service.watch("news", &subscriber, |subscriber| subscriber.lock().unwrap().stats());
    service.watch("ticks", &slow, |copy| copy.lock().unwrap().stats());
    tally.set("topics_subscribers news", 1);

    let mut waiting = 0;
    loop {
        let round = service.round().await;
        queue.try_put(round).unwrap();
        topics.publish("news", round).await.unwrap();
        source.try_put(round).unwrap();
        copies[0].next().await.unwrap();
        let is_full = waiting == CAPACITY;
        waiting += u32::from(!is_full);

        while waiting > 0 && !service.has(Outage::ConsumersStall) {
            queue.try_get().unwrap();
            queue.task_done().unwrap();
            subscriber.lock().unwrap().recv().now_or_never().unwrap();
            slow.lock().unwrap().next().now_or_never().unwrap();
            waiting -= 1;
            tally.count("queue_taken_total outbox");
            tally.count("subscriber_received_total news");
        }

        tally.count("topics_published_total news");
        tally.add("topics_overflowed_total news", is_full);
        for (held, lost) in [
            ("queue_items outbox", "queue_dropped_total outbox"),
            ("subscriber_waiting news", "subscriber_missed_total news"),
            ("broadcast_waiting ticks", "broadcast_missed_total ticks"),
        ] {
            tally.set(held, waiting);
            tally.add(lost, is_full);
        }
    }
}

/// A pipeline that runs once per round, with its progress.
pub(super) async fn import(service: &Service) {
    let Service { rt, tally, registry, .. } = service;
    let clock = rt.clone();
    let store = move |fails: bool| clock.sleep(ms(10)).map(move |()| outcome(fails));
    let import = pipeline::<&str>().then(store).named("store").skip(|_| true).build().unwrap();
    let progress = Observable::new(None);
    registry.watch_pipeline("import", &import).unwrap();
    service.watch("import", &progress, Observable::get);

    loop {
        service.round().await;
        let fails = service.has(Outage::HandlersFail);
        let rows = stream::iter([false, fails, false]);
        let rows = rows.progress(1, |now| progress.set(Some(now))).unwrap();
        let _ = import.run(rt, rows).await;

        let stored = 3 - u32::from(fails);
        tally.count("pipeline_runs_total import finished");
        tally.add("pipeline_taken_total import", 3);
        tally.add("pipeline_outputs_total import", stored);
        tally.add("pipeline_items_total import delivered", stored);
        tally.add("pipeline_items_total import skipped", fails);
        tally.add("pipeline_stage_taken_total import 0 store", 3);
        tally.add("pipeline_stage_given_total import 0 store", stored);
        tally.add("pipeline_stage_errors_total import 0 store", fails);
        tally.set("pipeline_stage_mean_seconds import 0 store", 0.01);
        tally.set("pipeline_stage_longest_seconds import 0 store", 0.01);
        tally.set("pipeline_stage_busy_ratio import 0 store", 1);
        tally.set("progress_done import", 3);
        tally.set("progress_expected import", 3);
        tally.set("progress_finished import", 1);
    }
}

/// A runtime that is blocked for half of each round.
pub(super) async fn runtime(service: &Service) {
    let Service { rt, tally, registry, net, .. } = service;
    let workers = Freezer::wrap(net.host("workers"));
    registry.watch_runtime("workers", &workers).unwrap();
    // A probe runs every 50 ms. These are the ones up to the reading in the round before the first.
    tally.set("runtime_lag_seconds_count workers", 38);

    loop {
        service.round().await;
        let is_blocked = service.has(Outage::RuntimeBlocked);
        if is_blocked {
            // The next probe is due 50 ms into the round.
            rt.sleep(ms(10)).await;
            workers.freeze();
            rt.sleep(ms(1_040)).await;
            workers.thaw();
        }
        tally.add("runtime_lag_seconds_count workers", if is_blocked { 20 } else { 40 });
        tally.add("runtime_lag_seconds_sum workers", is_blocked);
        tally.set("runtime_max_lag_seconds workers", is_blocked);
    }
}
