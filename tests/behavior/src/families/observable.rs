//! A counter that rises in bursts, and watchers that wait for a value or follow its changes.

use futures_util::future::{join, join_all};
use mtaio::RuntimeExt;
use mtaio::observable::{Observable, Watch};

use crate::world::{Error, World, ms};

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let counter = Observable::new(0);
    let watchers = (0..w.number("watchers", "1 3")).map(|id| {
        let watch = match w.choose("source", "value derived") {
            "value" => counter.watch(),
            _ => counter.map(|count| count / 2 * 2).into_watch(),
        };
        follow(&w, id, watch)
    });

    join(join_all(watchers), count(&w, counter)).await;
    Ok(())
}

/// Ends by dropping the counter, which makes its value final.
async fn count(w: &World, counter: Observable<u64>) {
    for step in 0..w.number::<u64>("steps", "8 3 0") {
        w.sleep(w.about(ms(100), ("step", step))).await;
        for _ in 0..w.number::<u32>("burst", "1 1 3") {
            counter.update(|count| *count += 1);
        }
        w.log("set", counter.get());
    }

    w.sleep(w.about(ms(100), "end")).await;
    w.fields("counter", &counter.stats());
}

async fn follow(w: &World, id: u64, mut watch: Watch<u64>) {
    w.sleep(w.about(ms(w.number("start_ms", "10 400")), ("start", id))).await;

    let target = w.pick(("target", id)) % 8;
    let wait = watch.wait_for(|count| {
        w.log("check", format_args!("{id} {count}"));
        *count >= target
    });
    let patience = ms(w.number("patience", "60000 60000 150"));
    let reached = w.give_up_after(patience, wait).await.ok_or("left");
    w.outcome("reached", id, &reached.and_then(|count| count.ok_or("final")));

    w.sleep(w.about(ms(60), ("use", id))).await;
    w.log("has_changed", format_args!("{id} {}", watch.has_changed()));

    while let Some(count) = watch.changed().await {
        w.log("changed", format_args!("{id} {count}"));
        if let Some(mean) = w.time("watcher_ms", "none 250") {
            w.sleep(w.about(mean, (id, *count))).await;
        }
    }
}
