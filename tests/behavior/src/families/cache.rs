//! Concurrent reads, loads and writes of a few keys.

use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::join_all;
use mtaio::{Runtime, RuntimeExt, TtlCache};

use crate::caller;
use crate::service::Fault;
use crate::truth::Truth;
use crate::world::{Error, World, ms};

type Cache = Arc<TtlCache<u64, u64>>;

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let cache = cache(&w)?;
    let truth = Truth::new(&w);
    let operations = 0..w.number("operations", "10 40");
    join_all(operations.map(|id| operate(&w, &cache, &truth, id))).await;
    w.fields("cache", &cache.stats());

    (0..keys(&w)).for_each(|key| get(&w, &cache, &truth, "final", key));
    Ok(())
}

fn cache(w: &World) -> Result<Cache, Error> {
    let listener = w.clone();
    let mut cache = TtlCache::<u64, u64>::builder(w.number("capacity", "100 4"))
        .default_ttl(w.time("ttl", "none 500 500"))
        .time_to_idle(w.time("idle", "none none 300"))
        .on_removed(move |key, value, cause| {
            listener.log("removed", format_args!("{key} {value} {cause:?}"));
        });
    if w.flag("named") {
        cache = cache.name("prices");
    }
    if w.flag("jitter") {
        cache = cache.ttl_jitter(0.3);
    }
    if w.flag("load_patience") {
        cache = cache.load_patience(ms(400));
    }
    if let Some(ttl) = w.time("error_ttl", "none none 250 2000") {
        cache = cache.error_ttl(ttl);
    }
    if let Some(limit) = w.time("finish_loads_within", "none none 600 5000") {
        cache = cache.finish_loads_within(limit);
    }

    let cache = match w.choose("stale", "never ahead revalidate on_error soft") {
        "ahead" => cache.refresh_ahead(0.5),
        "revalidate" => cache.stale_while_revalidate(ms(1_000)),
        "on_error" => cache.stale_on_error(ms(5_000)),
        "soft" => cache.stale_on_error(ms(5_000)).soft_timeout(ms(50)),
        _ => cache,
    };
    Ok(Arc::new(cache.build(w)?))
}

fn keys(w: &World) -> u64 {
    w.number("keys", "2 8")
}

async fn operate(w: &World, cache: &Cache, truth: &Truth, id: u64) {
    w.sleep(ms(100 * id) + w.about(ms(100), id)).await;

    let key = w.pick(("key", id)) % keys(w);
    match w.pick(("operation", id)) % 8 {
        0 if w.flag("writes") => {
            let insert = async {
                cache.insert(key, id);
                Ok::<_, Infallible>(())
            };
            let Ok(()) = truth.insert(key, id, insert).await;
        }
        1 if w.flag("writes") => {
            truth.invalidate([key]);
            w.log("remove", format_args!("{id} {:?}", cache.remove(&key)));
        }
        2 => get(w, cache, truth, "get", key),
        3..6 if w.flag("many") => read_many(w, cache, truth, key, id).await,
        _ => read(w, cache, truth, key, id).await,
    }
}

fn get(w: &World, cache: &Cache, truth: &Truth, what: &str, key: u64) {
    let value = cache.get(&key);
    w.log(what, format_args!("key {key} {value:?}"));
    truth.begin_read().count_get(what, key, value);
}

async fn read(w: &World, cache: &Cache, truth: &Truth, key: u64, id: u64) {
    let origin = w.clone();
    let loads = truth.clone();
    let load = async move || {
        let began = origin.now();
        origin.call("origin", id).await.inspect(|value| loads.loaded(key, Some(*value), began))
    };

    let counted = truth.begin_read();
    let read = if w.flag("refresh") {
        cache.get_or_refresh(&key, load).boxed()
    } else {
        cache.get_or_load(&key, load).boxed()
    };

    let patience = ms(w.number("patience", "60000 60000 300"));
    match w.give_up_after(patience, AssertUnwindSafe(read).catch_unwind()).await {
        Some(Ok(result)) => {
            w.outcome("read", id, &result);
            if let Ok(value) = result {
                counted.count_load(key, Some(value), id);
            }
        }
        Some(Err(_)) => w.log("read", format_args!("{id} panicked")),
        None => w.log("read", format_args!("{id} left")),
    }
}

/// Asks for a key twice, and for two others. The origin sometimes lacks the last one that it gets.
async fn read_many(w: &World, cache: &Cache, truth: &Truth, key: u64, id: u64) {
    let wanted = [key, key + 1, key, key + 2];
    let load = |mut keys: Vec<u64>| async move {
        w.log("load_many", format_args!("{id} {keys:?}"));
        let began = w.now();
        let value = w.call("origin", id).await?;

        if w.flag("absent") && id % 2 == 1 {
            keys.pop();
        }
        keys.iter().for_each(|key| truth.loaded(*key, Some(value), began));
        Ok::<_, Fault>(keys.into_iter().map(move |key| (key, value)))
    };

    let read = async {
        let counted = truth.begin_read();
        let values = cache.get_or_load_many(&wanted, load).await?;
        wanted.iter().zip(&values).for_each(|(key, value)| counted.count_load(*key, *value, id));
        Ok(format!("{values:?}"))
    };
    w.outcome("read_many", id, &caller::wait(w, read.boxed_local()).await);
}
