// Two workers share a queue of up to 100 items. While the queue is full, the producer waits.

use std::sync::Arc;

use mtaio::RuntimeExt;
use mtaio::queue::Queue;
use mtaio_tokio::Tokio;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let rt = Tokio::current()?;
    let items = Arc::new(Queue::bounded(100)?);
    let workers = [1, 2].map(|_| {
        let items = Arc::clone(&items);
        rt.spawn(async move {
            let mut sum = 0;
            // `get` and `put` ignore the caller's deadline. To limit the wait, use `timeout`.
            while let Ok(item) = items.get().await {
                sum += item;
                items.task_done().expect("each item should be marked as done only once");
            }
            sum // The queue is closed and empty.
        })
    });
    for item in 1..=10 {
        items.put(item).await?; // Waits while 100 items are queued.
    }
    items.join().await; // Waits until `task_done` was called for every item.
    items.close();
    let [one, two] = workers;
    assert_eq!(one.await? + two.await?, 55);
    Ok(())
}
