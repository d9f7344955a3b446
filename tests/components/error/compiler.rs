//! The fixes that the guide gives for compiler errors compile and work. `tests/checks/ui` has the errors.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context;
use futures::{StreamExt as _, stream};
use mtaio::callback::Callback;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{BoxOpened, BoxPipeline, Maybe, pipeline};
use mtaio::policy::{Attempt, CircuitBreaker, Hedge, Policy, Retry};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, EventEmitter, RuntimeExt, StreamExt as _};
use mtaio_sim::Sim;
use mtaio_test::{LONG, ms};

use super::BoxError;

/// Runs `test` in a spawned task, so that its future has to be `Send`.
fn spawned<F: Future<Output: Send> + Send + 'static>(test: impl FnOnce(Sim) -> F) -> F::Output {
    Sim::run(0, async |rt| rt.spawn(test(rt.clone())).await.unwrap())
}

async fn double(n: u64) -> Result<u64, BoxError> {
    Ok(n * 2)
}

#[test]
fn a_loop_with_beside_adds_to_a_total() {
    let total = spawned(|rt| async move {
        let mut sum = 0;
        let mut sizes = pin!(stream::iter(1..=3).map_async(2, double).unwrap());
        while let Some(size) = sizes.next().await {
            let add = async {
                rt.sleep(ms(1)).await;
                sum += size.unwrap().unwrap();
            };
            sizes.as_mut().beside(add).await;
        }
        sum
    });
    assert_eq!(total, 12);
}

#[test]
fn the_body_of_a_boxed_pipeline_can_borrow() {
    let totals = spawned(|rt| async move {
        let sizes: BoxPipeline<u64, u64, BoxError> =
            pipeline().then(double).build().unwrap().boxed();
        let run = || sizes.run(&rt, stream::iter(1..=3));

        let mut sum = 0;
        let add = |size| {
            sum += size;
            async {}
        };
        assert!(run().for_each(add).await.is_complete());

        let shared = AtomicU64::new(0);
        let add = async |size| {
            rt.sleep(ms(1)).await;
            shared.fetch_add(size, Ordering::Relaxed);
        };
        assert!(run().for_each(add).await.is_complete());

        [sum, shared.into_inner()]
    });
    assert_eq!(totals, [12, 12]);
}

#[test]
fn an_async_closure_runs_a_breaker_in_a_retry_or_a_hedge() {
    let results = spawned(|rt| async move {
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let retry = Retry::builder().any_error().build().unwrap();
        let hedge = Hedge::after(LONG).unwrap();

        let retried = retry.run(&rt, async |_| breaker.run(double(1)).await).await.unwrap();
        let hedged = hedge.run(&rt, async |_| breaker.run(double(2)).await).await.unwrap();
        [retried, hedged]
    });
    assert_eq!(results, [2, 4]);
}

#[test]
fn process_many_takes_collected_items() {
    let numbers = spawned(|rt| async move {
        let parse = async |row: String| anyhow::Ok(row.parse::<u32>()?);
        let stages = pipeline::<anyhow::Error>().then(parse).skip(|_| true).build().unwrap();
        let opened: BoxOpened<String, u32, anyhow::Error, Maybe> =
            stages.boxed().open(&rt).await.unwrap();

        let rows = [" 1", "x", "3 "].map(String::from);
        let items: Vec<_> = rows.iter().map(|row| row.trim().to_owned()).collect();
        opened.process_many(items).await.unwrap()
    });
    assert_eq!(numbers, [1, 3]);
}

#[test]
fn a_helper_passes_a_callback_to_a_policy() {
    async fn call(
        policy: &Policy<anyhow::Error>,
        f: impl Callback<Attempt, Output = anyhow::Result<u32>, Future: Send> + Send,
    ) -> anyhow::Result<u32> {
        policy.run(f).await.flatten_err().context("no price")
    }

    #[derive(Clone)]
    struct Client(Arc<str>);

    impl Client {
        async fn price(&mut self) -> anyhow::Result<u32> {
            Ok(self.0.parse()?)
        }
    }

    let price = spawned(|rt| async move {
        let policy = Policy::builder(&rt).timeout(LONG).build().unwrap();
        let client = Client("4".into());
        call(&policy, async |_| client.clone().price().await).await.unwrap()
    });
    assert_eq!(price, 4);
}

#[test]
fn an_event_handler_takes_a_reference() {
    let (sender, lengths) = std::sync::mpsc::channel();
    spawned(|_| async move {
        let events = EventEmitter::new();
        events.named::<String>("saved").on(async move |name: &String| sender.send(name.len()));
        events.emit_named("saved", "ada".to_owned()).await;
    });
    assert!(lengths.try_iter().eq([3]));
}

#[test]
fn a_supervised_task_gets_a_clone_for_each_start() {
    async fn work(starts: Arc<AtomicU64>) -> anyhow::Result<()> {
        anyhow::ensure!(starts.fetch_add(1, Ordering::Relaxed) > 0, "the first start fails");
        std::future::pending().await
    }

    let starts = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&starts);
    spawned(|rt| async move {
        let tasks = Supervisor::new(&rt, &CancellationToken::new());
        tasks.try_spawn("worker", move || work(counted.clone()));
        rt.sleep(LONG).await;
    });
    assert_eq!(starts.load(Ordering::Relaxed), 2);
}
