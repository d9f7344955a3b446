//! The iterator of `process_many` has a closure that takes a reference.

use mtaio::pipeline::BoxOpened;
use mtaio::{DynRuntime, RuntimeExt};

async fn import(opened: BoxOpened<usize, usize, String>, rows: Vec<String>) -> bool {
    opened.process_many(rows.iter().map(|row| row.len())).await.is_ok()
}

fn spawn(rt: &DynRuntime, opened: BoxOpened<usize, usize, String>) {
    rt.spawn(import(opened, Vec::new())).detach();
}

fn main() {}
