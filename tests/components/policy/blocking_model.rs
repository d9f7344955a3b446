//! The guide's recipe for a blocking model, on real threads with a clock that the test advances.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use futures::FutureExt;
use mtaio::batch::Batcher;
use mtaio::error::{FlattenErr, is_timed_out};
use mtaio::{Runtime, TaskExecutor};
use mtaio_test::{Gate, ms};
use mtaio_tokio::Tokio;

fn model(
    rt: impl Runtime,
    infer: impl Fn(Vec<String>) -> Vec<anyhow::Result<usize>> + Clone + Send + Sync + 'static,
) -> anyhow::Result<Batcher<String, usize, anyhow::Error>> {
    let gpu = TaskExecutor::new(&rt).limit(1)?;
    let batcher = Batcher::builder_in_order(&rt, async move |texts: Vec<String>| {
        let callers = 0..texts.len();
        let infer = infer.clone();
        match gpu.run_blocking(move || infer(texts)).await {
            Ok(results) => results,
            Err(error) => callers.map(|_| Err(anyhow::anyhow!("{error}"))).collect(),
        }
    });
    Ok(batcher.concurrency(1).timeout(Duration::from_secs(30)).build()?)
}

/// A paused clock doesn't advance by itself during a blocking call.
async fn advance_until<F: Future + Unpin>(mut call: F) -> F::Output {
    loop {
        if let Some(output) = (&mut call).now_or_never() {
            return output;
        }
        tokio::time::advance(ms(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_call_overlaps_one_that_has_timed_out() {
    let events = Arc::new(Mutex::new(Vec::new()));
    let begun = Gate::default();
    let (release, released) = mpsc::channel::<()>();
    let infer = {
        let events = Arc::clone(&events);
        let begun = begun.clone();
        let released = Arc::new(Mutex::new(released));
        move |texts: Vec<String>| {
            events.lock().unwrap().push(format!("begin {}", texts[0]));
            begun.open();
            released.lock().unwrap().recv().unwrap_err();
            events.lock().unwrap().push(format!("end {}", texts[0]));
            texts.iter().map(|text| Ok(text.len())).collect()
        }
    };
    let model = model(Tokio::current().unwrap(), infer).unwrap();
    let call = |text: &str| {
        let model = model.clone();
        let text = text.to_owned();
        tokio::spawn(async move { model.call(text).await.flatten_err() })
    };

    let slow = call("slow");
    begun.passed().await;
    assert!(is_timed_out(advance_until(slow).await.unwrap().unwrap_err().as_ref()));
    assert!(is_timed_out(advance_until(call("queued")).await.unwrap().unwrap_err().as_ref()));

    drop(release);
    assert_eq!(call("tea").await.unwrap().unwrap(), 3);
    assert_eq!(*events.lock().unwrap(), ["begin slow", "end slow", "begin tea", "end tea"]);
}
