// Deletes a record that a pending save could restore. Reject further edits of the record first,
// because the debouncer would save a later `put` as usual.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::batch::Debouncer;
use mtaio::time::timeout;
use mtaio_tokio::Tokio;

const SECOND: Duration = Duration::from_secs(1);

fn start_autosave(rt: Tokio) -> anyhow::Result<Debouncer<u64, String>> {
    let autosave = Debouncer::builder(&rt, 2 * SECOND, 10 * SECOND);
    Ok(autosave.build(async move |(id, text)| timeout(&rt, 3 * SECOND, save(id, text)).await?)?)
}

async fn delete_document(
    rt: &Tokio,
    autosave: &Debouncer<u64, String>,
    id: u64,
) -> anyhow::Result<()> {
    let deletion = delete_twice(rt.clone(), autosave.clone(), id);
    let logged = async move { deletion.await.inspect_err(|error| eprintln!("{id}: {error:#}")) };
    // In a task, since a `DELETE` commits even if its caller is cancelled.
    rt.spawn_isolated(logged).detach_on_drop().await?
}

async fn delete_twice(rt: Tokio, autosave: Debouncer<u64, String>, id: u64) -> anyhow::Result<()> {
    timeout(&rt, 3 * SECOND, delete(id)).await??;
    // Removing the key earlier would lose the last edit if the delete fails.
    autosave.remove(&id).await;
    timeout(&rt, 3 * SECOND, delete(id)).await? // A save may have restored it in the meantime.
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let autosave = start_autosave(rt.clone())?;
    autosave.put(7, "Hello".to_owned())?;
    delete_document(&rt, &autosave, 7).await
}

async fn save(_id: u64, _text: String) -> anyhow::Result<()> {
    Ok(()) // Your upsert.
}

async fn delete(_id: u64) -> anyhow::Result<()> {
    Ok(()) // Your `DELETE`, which succeeds even if there is no such record.
}
