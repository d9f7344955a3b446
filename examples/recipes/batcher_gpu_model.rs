// Batches the items of a pipeline's concurrent `process` calls for a model on a GPU. The model
// takes only one batch at a time. The next batch keeps filling while the model is busy, so batches
// grow with the load.
//
// It also needs the `futures` crate.

use std::time::Duration;

use mtaio::batch::Batcher;
use mtaio::error::FlattenErr;
use mtaio::pipeline::pipeline;

async fn embed(texts: Vec<String>) -> Vec<anyhow::Result<usize>> {
    texts.iter().map(|text| Ok(text.len())).collect() // Your model.
}

fn main() -> anyhow::Result<()> {
    mtaio_tokio::block_on(async |rt| {
        let model = Batcher::builder_in_order(&rt, embed)
            .max_size(64)
            .max_delay(Duration::from_millis(5))
            .concurrency(1)
            .timeout(Duration::from_secs(30))
            .build()?;
        let server = pipeline::<anyhow::Error>()
            .then(async move |text: String| model.call(text).await.flatten_err())
            .open(&rt)
            .await?;

        // In a server, each request makes one of these calls.
        let (tea, coffee) =
            futures::join!(server.process("tea".into()), server.process("coffee".into()));
        assert_eq!(tea.flatten_err()?, 3);
        assert_eq!(coffee.flatten_err()?, 6);
        server.shutdown().await.flatten_err()
    })?
}
