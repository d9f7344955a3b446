// Drops a group of `group_by` that has been idle for a minute. The key's next item starts a new
// group.
//
// Unless it returns an error, the function loses no item. One task reads both the source and the
// groups, so no item can arrive between a group's timeout and its drop. Items can be lost if you
// spawn a task per group, await anything between the timeout and the drop, or end a group after a
// number of items, as `take` does.
//
// It also needs the `futures` crate.

use std::pin::pin;
use std::time::Duration;

use futures::{Stream, StreamExt as _, TryStreamExt};
use mtaio::time::timeout;
use mtaio::{Runtime, StreamExt};

async fn save_all(
    rt: &impl Runtime,
    updates: impl Stream<Item = (u64, String)> + Send,
) -> anyhow::Result<()> {
    let documents = updates.group_by(|(id, _)| *id, 16)?;
    documents
        .map(Ok)
        // A limit of `n` groups could hang once there are `n` keys.
        .try_for_each_concurrent(None, async |document| {
            let mut updates = pin!(document.timed(rt).timeout_each(Duration::from_mins(1))?);
            while let Some(Ok((id, text))) = updates.next().await {
                // A call that hangs would stop all groups, once its own group is full.
                timeout(rt, Duration::from_secs(10), save(id, text)).await??;
            }
            Ok(())
        })
        .await
}

async fn save(id: u64, text: String) -> anyhow::Result<()> {
    println!("{id}: {text}"); // Your database.
    Ok(())
}
