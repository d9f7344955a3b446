//! The deadline stage.

use std::collections::HashSet;
use std::future::pending;
use std::sync::{Arc, Mutex};

use mtaio::policy::{Attempt, Next, Once, Policy, PolicyError, PolicyEvent, Stage, Stageable};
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

#[test]
fn a_custom_stage_recognizes_the_first_and_the_only_attempt_under_a_deadline() {
    struct Record(Arc<Mutex<Vec<Attempt>>>);

    impl Stageable for Record {
        type Calls = Once;
    }

    impl Stage<(), ()> for Record {
        async fn call<N: Next<(), ()>>(
            &self,
            attempt: Attempt,
            next: N,
        ) -> Result<(), PolicyError<()>> {
            self.0.lock().unwrap().push(attempt);
            next.call(attempt).await
        }
    }

    Sim::run(0, async |rt| {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let record = Record(Arc::clone(&seen));
        let policy = Policy::builder(&rt).deadline(ms(10)).stage(record).build().unwrap();
        policy.run(async |_| Ok::<(), ()>(())).await.unwrap();
        policy.run_once(async |_| Ok::<(), ()>(())).await.unwrap();

        let mut seen = seen.lock().unwrap().clone();
        assert_eq!(seen, [Attempt::FIRST, Attempt::ONLY]);
        seen.extend([Attempt::FIRST, Attempt::ONLY]);
        assert_eq!(seen.into_iter().collect::<HashSet<_>>().len(), 2);
    });
}
