//! The deadline stage.

use std::future::pending;
use std::sync::{Arc, Mutex};

use mtaio::policy::{Attempt, Policy, PolicyEvent};
use mtaio::time::Deadline;
use mtaio_sim::Sim;
use mtaio_test::ms;

struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

#[test]
fn an_expired_call_is_dropped_under_its_deadline_and_before_the_timeout_is_reported() {
    Sim::run(0, async |rt| {
        let log = Arc::new(Mutex::new(Vec::new()));
        let events = Arc::clone(&log);
        let listener = move |event: &PolicyEvent| {
            if matches!(event, PolicyEvent::TimedOut { .. }) {
                events.lock().unwrap().push("reported");
            }
        };
        let policy = Policy::builder(&rt).listener(listener).deadline(ms(10)).build().unwrap();

        let call = policy.run(async |_: Attempt| {
            let _guard = OnDrop(|| {
                let has_deadline = Deadline::current().is_some();
                log.lock().unwrap().push(if has_deadline { "dropped" } else { "dropped outside" });
            });
            pending::<Result<(), String>>().await
        });
        call.await.unwrap_err();

        assert_eq!(*log.lock().unwrap(), ["dropped", "reported"]);
    });
}
