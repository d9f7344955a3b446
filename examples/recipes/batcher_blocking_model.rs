// Batches the calls of a model that blocks its thread.

use std::time::Duration;

use mtaio::batch::Batcher;
use mtaio::{Runtime, TaskExecutor};

fn infer(texts: Vec<String>) -> Vec<anyhow::Result<usize>> {
    texts.iter().map(|text| Ok(text.len())).collect() // Your model.
}

fn model(rt: impl Runtime) -> anyhow::Result<Batcher<String, usize, anyhow::Error>> {
    // A timeout can't stop a blocking function, so the next batch could start while the model is
    // still running. The executor starts a call only after the previous call has returned.
    let gpu = TaskExecutor::new(&rt).limit(1)?;
    let batcher = Batcher::builder_in_order(&rt, async move |texts: Vec<String>| {
        let callers = 0..texts.len();
        match gpu.run_blocking(move || infer(texts)).await {
            Ok(results) => results,
            // Such as a panic.
            Err(error) => callers.map(|_| Err(anyhow::anyhow!("{error}"))).collect(),
        }
    });
    Ok(batcher.concurrency(1).timeout(Duration::from_secs(30)).build()?)
}
