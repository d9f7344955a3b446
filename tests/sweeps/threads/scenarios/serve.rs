//! `Pipeline::serve`.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Mutex;

use mtaio::pipeline::{Outcome, Source, pipeline};
use mtaio::queue::Queue;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_threads::{MS, check, on_threads, race, switch};

/// A source that records the outcomes of its items.
struct Broker {
    waiting: Queue<u32>,
    outcomes: Mutex<Vec<(u32, Outcome)>>,
    /// Cancelled when the leases of all items have expired.
    expired: CancellationToken,
}

impl Broker {
    fn with(items: &[u32]) -> Self {
        let waiting = Queue::unbounded();
        for &item in items {
            waiting.try_put(item).unwrap();
        }
        Self { waiting, outcomes: Mutex::default(), expired: CancellationToken::new() }
    }

    /// The sorted items whose outcome matches `filter`.
    fn settled(&self, filter: fn(&Outcome) -> bool) -> Vec<u32> {
        let outcomes = self.outcomes.lock().unwrap();
        let matching = outcomes.iter().filter(|(_, outcome)| filter(outcome));
        let mut items: Vec<_> = matching.map(|(item, _)| *item).collect();
        items.sort_unstable();
        items
    }
}

impl Source for Broker {
    type Item = u32;
    type Receipt = u32;
    type Error = Infallible;

    async fn take(&self) -> Result<Option<(u32, u32)>, Infallible> {
        Ok(self.waiting.get().await.ok().map(|item| (item, item)))
    }

    async fn settle(&self, item: &u32, outcome: &Outcome) -> Result<(), Infallible> {
        switch();
        self.outcomes.lock().unwrap().push((*item, outcome.clone()));
        Ok(())
    }

    async fn lost(&self, _item: &u32) {
        self.expired.cancelled().await;
    }
}

async fn hang(_item: u32) -> Result<(), String> {
    pending().await
}

#[test]
fn concurrent_runs_finish_each_item_once() {
    check(async |rt| {
        let broker = Broker::with(&[1]);
        let pipeline = pipeline::<String>().map(|_: u32| ()).build()?;

        let (reports, ()) =
            race!(on_threads([(); 2], async |()| pipeline.serve(&rt, &broker).await), {
                broker.waiting.put(2).await.unwrap();
                broker.waiting.close();
            });
        assert_eq!(reports[0].finished + reports[1].finished, 2);
        assert_eq!(broker.settled(|outcome| matches!(outcome, Outcome::Finish)), [1, 2]);
        Ok(())
    });
}

#[test]
fn a_stopped_run_settles_every_item_that_it_took() {
    check(async |rt| {
        let broker = Broker::with(&[1, 2]);
        let spawner = rt.clone();
        let on_another_thread = async move |_: u32| spawner.spawn(async {}).await;
        let pipeline = pipeline::<mtaio::JoinError>().then(on_another_thread).build()?;
        let stop = CancellationToken::new();

        let (report, ()) = race!(pipeline.serve(&rt, &broker).until(&stop).await, stop.cancel());
        let taken = 2 - broker.waiting.len();
        assert_eq!(broker.settled(|_| true), [1, 2][..taken]);
        assert_eq!(report.finished + report.given_back, taken as u64);
        Ok(())
    });
}

#[test]
fn a_drain_that_times_out_releases_its_items() {
    check(async |rt| {
        let broker = Broker::with(&[1]);
        let pipeline = pipeline::<String>().then(hang).build()?;
        let stop = CancellationToken::new();

        let (report, ()) =
            race!(pipeline.serve(&rt, &broker).until(&stop).drain_within(MS).await, stop.cancel());
        let released = broker.settled(|outcome| matches!(outcome, Outcome::GiveBack));
        assert_eq!(released.len() + broker.waiting.len(), 1);
        assert_eq!(report.given_back, released.len() as u64);
        Ok(())
    });
}

#[test]
fn an_item_whose_lease_expires_is_cancelled_and_not_settled() {
    check(async |rt| {
        let broker = Broker::with(&[1]);
        let pipeline = pipeline::<String>().then(hang).build()?;

        let (report, (), ()) = race!(
            pipeline.serve(&rt, &broker).await,
            broker.expired.cancel(),
            broker.waiting.close()
        );
        assert_eq!(report.lost, 1);
        assert!(broker.settled(|_| true).is_empty());
        Ok(())
    });
}
