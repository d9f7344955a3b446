// Batches single items by running a pipeline over a queue. `process` doesn't support `batch`,
// because one output of that stage belongs to several items. Closing the queue sends the last
// batch.

use std::sync::Arc;

use mtaio::RuntimeExt;
use mtaio::pipeline::{Batch, pipeline};
use mtaio::queue::Queue;
use mtaio_tokio::Tokio;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let rt = Tokio::current()?;
    let sums = pipeline::<String>()
        .batch(Batch::size(2), async |batch: Vec<u32>| Ok::<_, String>(batch.iter().sum::<u32>()))
        .build()?;

    let items = Arc::new(Queue::bounded(100)?);
    let (own, queue) = (rt.clone(), Arc::clone(&items));
    let running =
        rt.spawn(
            async move { sums.run(&own, queue.stream()).finish_after_failure().collect().await },
        );
    for item in [1, 2, 3] {
        items.put(item).await?;
    }
    items.close();
    let (sums, report) = running.await?;
    drop(report.into_result().map_err(String::from)?);
    assert_eq!(sums, [3, 3]);
    Ok(())
}
