//! Long-lived scopes and supervisors release their memory after a peak.

use std::future::pending;
use std::sync::mpsc::channel;

use allocation_counter::measure;
use mtaio::__private::delay_shutdown;
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, ResourceScope, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{block_on, ms};

#[test]
fn a_shared_scope_keeps_nothing_of_closed_resources() {
    let scope = Sim::run(0, async |rt| ResourceScope::new(&rt));
    let kept = measure(|| {
        for _ in 0..10_000 {
            scope.defer("resource", async || {});
        }
        block_on(scope.close_all()).unwrap();
    });
    assert!(kept.bytes_current < 8_192, "{kept:?}");
}

#[test]
fn a_supervisor_forgets_a_peak_of_cleanups() {
    fn clean_up(count: usize) {
        let done = CancellationToken::new();
        (0..count).for_each(|_| delay_shutdown(&done));
        done.cancel();
    }

    Sim::run(0, async |rt| {
        let (sender, kept) = channel();
        let supervisor = Supervisor::new(&rt, &CancellationToken::new());
        supervisor.try_spawn_once("task", async move {
            let peak_and_calm = || {
                clean_up(10_000);
                (0..100).for_each(|_| clean_up(100));
            };
            sender.send(measure(peak_and_calm)).unwrap();
            pending::<std::io::Result<()>>().await
        });
        rt.sleep(ms(1)).await;

        let kept = kept.try_recv().unwrap();
        assert!(kept.bytes_current < 16_384, "{kept:?}");
    });
}
