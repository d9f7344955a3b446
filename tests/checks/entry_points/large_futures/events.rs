//! Event handlers of every kind.

use mtaio::EventEmitter;
use mtaio::event::{AnyEvent, Event};
use mtaio::monitor::{Alert, Monitor, Severity};
use mtaio::queue::Overflow;
use mtaio_test::on_a_small_stack;
use mtaio_test::stack::{Tokio, large, runs};

use super::MINUTE;

struct Login;

impl Event for Login {
    const NAME: &'static str = "login";
}

async fn handlers(_: Tokio) {
    let emitter = EventEmitter::new();
    emitter.on(|_: &Login| large(()));
    emitter.on_pattern("*", |_: &AnyEvent| large(())).unwrap();
    emitter.of::<Login>().filter(|_| true).map_value(|_| 1).on(|_: &i32| large(()));
    let _subscription = emitter.subscribe(|_: &Login| large(()));
    emitter.emit(Login).await;
    assert_eq!(runs(), 4);
}

async fn replayed_handler(_: Tokio) {
    let emitter = EventEmitter::new();
    let _listener = emitter.on_replayed(|_: &Login| large(())).await;
    emitter.emit(Login).await;
}

async fn buffered_handler(rt: Tokio) {
    let emitter = EventEmitter::new();
    let handler = |_: &Login| large(());
    let logins = emitter.of::<Login>().subscribe_buffered(&rt, Overflow::Latest, handler).unwrap();
    emitter.emit(Login).await;
    logins.shutdown(MINUTE).await.unwrap();
}

async fn alert_handler(rt: Tokio) {
    let monitor = Monitor::builder(&rt).without_system().on_alert(|_: &Alert| large(()));
    let monitor = monitor.start().unwrap();
    monitor.alert(Severity::Warning, "the disk is full");
    monitor.delivered().await;
}

on_a_small_stack!(handlers, replayed_handler, buffered_handler, alert_handler,);
