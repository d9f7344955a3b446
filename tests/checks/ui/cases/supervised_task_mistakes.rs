//! A supervised task is started again and again. The quoted signatures name the fixes.

use std::sync::Arc;

use mtaio::supervisor::Supervisor;

async fn work(_database: Arc<String>) -> anyhow::Result<()> {
    Ok(())
}

fn async_closure(tasks: &Supervisor, database: Arc<String>) {
    tasks.try_spawn("worker", async move || work(database.clone()).await);
}

fn returns_a_result(tasks: &Supervisor, database: Arc<String>) {
    tasks.spawn("worker", move || work(database.clone()));
}

fn main() {}
