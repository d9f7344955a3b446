//! Events with the name that a listener expects, but a different type.

use mtaio::Runtime;
use mtaio::event::{AnyEvent, EventEmitter};
use mtaio_test::on_every_runtime;

on_every_runtime!(seeds = 1; a_report_mentions_listeners_for_other_types);

async fn a_report_mentions_listeners_for_other_types<R: Runtime>(_rt: R) {
    let emitter = EventEmitter::new();
    let owned = emitter.named::<String>("greeting").on(async |_: &String| {});
    let report = emitter.emit_named("greeting", "hello").await;
    assert_eq!((report.ran, report.other_types), (0, 1));
    let report = emitter.emit_named("greeting", String::from("hello")).await;
    assert_eq!((report.ran, report.other_types), (1, 0));
    assert_eq!(emitter.emit_named("farewell", "bye").await.other_types, 0);

    // Listeners that come and go between the emits of one event.
    let borrowed = emitter.named::<&str>("greeting").on(async |_: &&str| {});
    for _ in 0..2 {
        let report = emitter.emit_named("greeting", "hello").await;
        assert_eq!((report.ran, report.other_types), (1, 1));
    }
    emitter.named::<u8>("greeting").filter(|_| true).on(async |_: &u8| {});
    assert_eq!(emitter.emit_named("greeting", "hello").await.other_types, 2);
    assert!(owned.off().await);
    assert_eq!(emitter.emit_named("greeting", "hello").await.other_types, 1);
    assert!(borrowed.off().await);

    // Listeners of any type are called. Those behind a pipe count too.
    emitter.all().on(async |_: &AnyEvent| {});
    let behind = EventEmitter::new();
    behind.named::<String>("greeting").on(async |_: &String| {});
    emitter.pipe(&behind);
    let report = emitter.emit_named("greeting", "hello").await;
    assert_eq!((report.ran, report.other_types), (1, 2));
}
