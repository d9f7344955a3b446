//! Removing a handler, according to "Events".

use futures::future::join;
use mtaio::{EventEmitter, Runtime, RuntimeExt};
use mtaio_sim::Sim;

use crate::support::{MINUTE, SECOND};

#[test]
fn off_returns_while_the_handler_keeps_running() {
    Sim::run(0, async |rt| {
        let emitter = EventEmitter::new();
        let clock = rt.clone();
        let listener = emitter.named::<u32>("order").on(async move |_: &u32| {
            clock.sleep(MINUTE).await;
        });

        let start = rt.now();
        let remove = async {
            rt.sleep(SECOND).await;
            assert!(listener.off().await);
            assert_eq!(rt.now() - start, SECOND);
        };
        let (report, ()) = join(emitter.emit_named("order", 7_u32), remove).await;
        assert!(report.is_ok());
        assert_eq!(rt.now() - start, MINUTE);
    });
}
