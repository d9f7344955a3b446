//! Services with a queue, events or an executor.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use futures::future::{poll_fn, ready};
use futures::{FutureExt, StreamExt};
use mtaio::event::{Event, Topics};
use mtaio::executor::TaskExecutor;
use mtaio::queue::{Overflow, Queue};
use mtaio::{EventEmitter, RuntimeExt};

use super::service::{Fault, Service, TICK};
use crate::support::MINUTE;

struct Login;

impl Event for Login {
    const NAME: &'static str = "user.login";
}

fn watched_queue(service: &Service, overflow: Overflow) -> Result<Arc<Queue<u32>>> {
    let queue = Arc::new(Queue::new(overflow)?);
    let watched = Arc::clone(&queue);
    service.registry.watch("events", move || watched.stats())?;

    let producer = (service.rt.clone(), Arc::clone(&queue));
    let produce = async move {
        let (rt, queue) = producer;
        for item in 0..=u32::MAX {
            let _ = queue.put(item).await;
            rt.sleep(TICK).await;
        }
    };
    service.spawn(produce.boxed());
    Ok(queue)
}

/// One producer, and one consumer whose calls have `fault`.
pub(super) fn queue(service: &Service, overflow: Overflow, fault: Fault) -> Result<()> {
    let queue = watched_queue(service, overflow)?;
    let handle = service.dependency(fault);
    let consume = async move {
        while queue.get().await.is_ok() {
            let _ = handle().await;
            queue.task_done().unwrap();
        }
    };
    service.spawn(consume.boxed());
    Ok(())
}

pub(super) fn queue_drained_on_a_schedule(service: &Service) -> Result<()> {
    let queue = watched_queue(service, Overflow::Block(10_000))?;
    service.every(30 * MINUTE, move |_| ready(queue.try_get_batch(10_000)));
    Ok(())
}

fn watched_emitter(service: &Service) -> Result<EventEmitter> {
    let emitter = EventEmitter::new();
    let watched = emitter.clone();
    service.registry.watch("events", move || watched.stats())?;

    let source = emitter.clone();
    service.every(TICK, move |_| {
        let emitter = source.clone();
        async move { emitter.emit(Login).await }
    });
    Ok(emitter)
}

pub(super) fn emitter(service: &Service, fault: Fault) -> Result<()> {
    let handle = service.dependency(fault);
    watched_emitter(service)?.on(async move |_: &Login| handle().await);
    Ok(())
}

/// The only listener is removed after five minutes.
pub(super) fn event_without_a_listener(service: &Service) -> Result<()> {
    let subscription = watched_emitter(service)?.subscribe(async |_: &Login| {});
    service.at(5 * MINUTE, move |_| drop(subscription));
    Ok(())
}

/// One publisher, and one subscriber whose calls have `fault`.
pub(super) fn topics(service: &Service, overflow: Overflow, fault: Fault) -> Result<()> {
    let topics = Topics::<u32>::new();
    let subscriber = Arc::new(Mutex::new(topics.subscribe("prices", overflow)?));
    let watched = (topics.clone(), Arc::clone(&subscriber));
    let stats = move || (watched.0.stats(), watched.1.lock().unwrap().stats());
    service.registry.watch("prices", stats)?;

    let rt = service.rt.clone();
    let publish = async move {
        while topics.publish("prices", 1).await.is_ok() {
            rt.sleep(TICK).await;
        }
    };
    service.spawn(publish.boxed());

    let handle = service.dependency(fault);
    let consume = async move {
        while poll_fn(|cx| subscriber.lock().unwrap().poll_next_unpin(cx)).await.is_some() {
            let _ = handle().await;
        }
    };
    service.spawn(consume.boxed());
    Ok(())
}

/// Each task lives for `lifetime`, and then makes a call that has `fault`.
pub(super) fn executor(service: &Service, fault: Fault, lifetime: Duration) -> Result<()> {
    let executor = Arc::new(TaskExecutor::new(&service.rt));
    let watched = Arc::clone(&executor);
    service.registry.watch("uploads", move || watched.stats())?;

    let spawner = service.clone();
    service.every(TICK, move |_| {
        let call = spawner.call(fault);
        executor.spawn_background("upload", spawner.rt.sleep(lifetime).then(|()| call));
        ready(())
    });
    Ok(())
}
