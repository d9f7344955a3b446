//! Each call gets a clone of its callback, so a change to a capture would be lost.

use std::collections::HashSet;
use std::time::Duration;

use mtaio::pipeline::pipeline;
use mtaio::policy::{Attempt, Retry};
use mtaio::supervisor::Supervisor;
use mtaio::{EventEmitter, Runtime};

fn stage() {
    let mut seen = HashSet::new();
    let _ = pipeline::<String>().then(async move |id: u32| Ok::<_, String>(seen.insert(id)));
}

fn handler(emitter: &EventEmitter) {
    let mut total = 0;
    emitter.named::<u32>("order").on(async move |amount: &u32| {
        total += amount;
        println!("{total}");
    });
}

fn periodic_task(tasks: &Supervisor) {
    let mut cursor = 0;
    let _ = tasks.try_spawn_every("export", Duration::from_secs(60), async move || {
        cursor += 100;
        println!("{cursor}");
        Ok::<_, String>(())
    });
}

async fn attempt<R: Runtime>(rt: &R) {
    let retry = Retry::builder().any_error().build().unwrap();
    let mut mirrors = ["eu", "us"].into_iter();
    let _ = retry.run(rt, async move |_: Attempt| mirrors.next().ok_or("none left")).await;
}

fn main() {}
