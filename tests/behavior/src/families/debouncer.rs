//! Edits of a few documents, which are saved to a store that can be slow or fail.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::panic::resume_unwind;
use std::sync::{Arc, Weak};

use futures_util::FutureExt;
use futures_util::future::{join, join_all, join3};
use mtaio::keyed::Debouncer;
use mtaio::time::{Backoff, Deadline};
use mtaio::{Instant, Retryable, Runtime, RuntimeExt, with_causes};
use parking_lot::Mutex;

use crate::caller;
use crate::history::Guard;
use crate::service::Fault;
use crate::world::{Error, World, ms};

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let store = Store { w: w.clone(), saved: Arc::default() };
    let editor = Editor {
        w: &w,
        autosave: debouncer(&w, store.clone())?,
        newest: Mutex::default(),
        versions: Mutex::default(),
    };

    let flushes = join_all((0..w.number("flushes", "0 0 1 3")).map(|id| editor.flush(id)));
    let (_, _, returned) = join3(editor.edit(), flushes, editor.stop()).await;
    w.fields("autosave", &editor.autosave.stats());

    let Editor { autosave, newest, versions, .. } = editor;
    drop(autosave);
    if let Some(time) = w.time("linger", "none 5000 40000") {
        w.sleep(time).await;
    }

    // An edit is safe if the store has it, or if the shutdown has handed it back.
    for (key, id) in newest.into_inner() {
        let is_saved = store.saved.lock().get(&key) == Some(&id);
        if is_saved {
            w.succeed("saved");
        }
        if is_saved || returned.iter().any(|(_, version)| version.id == id) {
            w.deliver("safe");
        }
    }

    // The order in which the debouncer drops the remaining versions is its own business.
    let remaining = Vec::from_iter(versions.into_inner().iter().filter_map(Weak::upgrade));
    w.log("remaining", format_args!("{remaining:?}"));
    w.leaks().keep(remaining);
    Ok(())
}

fn debouncer(w: &World, store: Store) -> Result<Debouncer<u64, Arc<Version>>, Error> {
    let mut builder = Debouncer::builder(w, ms(w.number("quiet", "300 50 2000")));
    if w.flag("named") {
        builder = builder.name("autosave");
    }
    if let Some(delay) = w.time("max_delay", "none none 200 1000") {
        builder = builder.max_delay(delay);
    }
    if let Some(keys) = w.optional("max_keys", "none none 1 2") {
        builder = builder.max_keys(keys);
    }
    if let Some(calls) = w.optional("concurrency", "none none none none 1 2") {
        builder = builder.concurrency(calls);
    }
    builder = match w.choose("backoff", "default constant exponential") {
        "constant" => builder.backoff(Backoff::constant(ms(700))),
        "exponential" => builder.backoff(Backoff::exponential(ms(70))),
        _ => builder,
    };

    let hook = w.choose("on_error", "none logs logs panics");
    if hook != "none" {
        let w = w.clone();
        builder = builder.on_error(move |key, error| {
            w.log("on_error", format_args!("{key} {}", with_causes(error)));
            if hook == "panics" {
                resume_unwind(Box::new("a bug in the hook"));
            }
        });
    }

    Ok(builder.build(move |(key, version): (u64, Arc<Version>)| store.save(key, version))?)
}

/// A version of a document. The history shows when its last clone is dropped.
struct Version {
    id: u64,
    _guard: Guard,
}

impl Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {}", self.id)
    }
}

#[derive(Clone)]
struct Store {
    w: World,
    saved: Arc<Mutex<BTreeMap<u64, u64>>>,
}

impl Store {
    async fn save(self, key: u64, version: Arc<Version>) -> Result<(), Error> {
        let w = &self.w;
        let has_deadline = Deadline::current().is_some();
        w.log("save", format_args!("{key} {version:?}, deadline: {has_deadline}"));

        // Unlike the service's own faults, this fails many attempts in a row, and then ends.
        let outage = w.time("outage_ms", "none none none 2500 20000");
        if outage.is_some_and(|lasts| w.now() < Instant::ZERO + lasts) {
            w.sleep(w.about(ms(20), (key, w.now()))).await;
            return Err(Fault::Outage.into());
        }

        w.call("store", version.id).await.map_err(Fault::marked)?;
        self.saved.lock().insert(key, version.id);
        Ok(())
    }
}

struct Editor<'a> {
    w: &'a World,
    autosave: Debouncer<u64, Arc<Version>>,
    /// The last version of each key that `put` has accepted.
    newest: Mutex<BTreeMap<u64, u64>>,
    versions: Mutex<Vec<Weak<Version>>>,
}

impl Editor<'_> {
    async fn edit(&self) {
        let w = self.w;
        for id in 0..w.number("edits", "4 12 30") {
            w.sleep(w.about(ms(w.number("gap_ms", "100 30 600")), ("edit", id))).await;
            if w.flag("pauses") && id % 5 == 4 {
                w.sleep(w.about(ms(1_500), ("pause", id))).await;
            }

            if w.flag("put_deadline") {
                Deadline::after(w, ms(40)).attach(async { self.put(id) }).await;
            } else {
                self.put(id);
            }
        }
    }

    fn put(&self, id: u64) {
        let w = self.w;
        let key = w.pick(("key", id)) % w.number::<u64>("keys", "1 3 6");
        let version = Arc::new(Version { id, _guard: w.guard(format_args!("version {id}")) });
        self.versions.lock().push(Arc::downgrade(&version));

        let result = self.autosave.put(key, version).map_err(|error| {
            let text = format!("{error}; retryable: {}", error.is_retryable());
            format!("{text}, {:?}", error.into_inner())
        });
        if result.is_ok() {
            self.newest.lock().insert(key, id);
        }
        w.outcome("put", id, &result.map(|()| key));
    }

    async fn flush(&self, id: u64) {
        let w = self.w;
        w.sleep(w.about(ms(500 + 400 * id), ("flush", id))).await;

        let key = w.pick(("flushed key", id)) % 3;
        match w.choose("flush", "all all all all key remove") {
            "key" => {
                let is_saved = self.autosave.flush_key(&key, ms(1_000)).await;
                w.log("flush_key", format_args!("{key} {is_saved}"));
            }
            "remove" => {
                let removed = w.give_up_after(ms(1_000), self.autosave.remove(&key)).await;
                w.log("remove", format_args!("{key} {removed:?}"));
            }
            _ => self.flush_now(id).await,
        }
    }

    async fn flush_now(&self, id: u64) {
        let w = self.w;
        let flush = self.autosave.flush(ms(w.number("flush_limit", "5000 5000 150 0")));
        let flush = flush.map(|unsaved| match &*unsaved {
            [] => Ok(String::new()),
            keys => Err(format!("unsaved: {keys:?}").into()),
        });

        w.log("flush", id);
        w.outcome("flushed", id, &caller::wait(w, flush.boxed_local()).await);
        w.fields("after_flush", &self.autosave.stats());
    }

    /// Returns what the shutdown, if there is one, couldn't save.
    async fn stop(&self) -> Vec<(u64, Arc<Version>)> {
        let w = self.w;
        w.sleep(w.about(ms(w.number("stop_ms", "20000 3000 3000 600")), "stop")).await;

        match w.choose("stop", "drop shutdown shutdown flush_first") {
            "drop" => return Vec::new(),
            "flush_first" => self.flush_now(100).await,
            _ => {}
        }

        match w.choose("shutdowns", "one one concurrent resumed deadline") {
            "concurrent" => {
                let second = w.sleep(w.about(ms(60), "second")).then(|()| self.shut_down(1));
                join(self.shut_down(0), second).await.0
            }
            "resumed" => {
                w.give_up_after(w.about(ms(60), "leave"), self.shut_down(0)).await;
                w.sleep(w.about(ms(500), "resume")).await;
                self.shut_down(1).await
            }
            "deadline" => Deadline::after(w, ms(40)).attach(self.shut_down(0)).await,
            _ => self.shut_down(0).await,
        }
    }

    async fn shut_down(&self, id: u64) -> Vec<(u64, Arc<Version>)> {
        let w = self.w;
        w.log("shutdown", id);
        let unsaved = self.autosave.shutdown(ms(w.number("limit", "5000 5000 150 0"))).await;
        w.log("unsaved", format_args!("{id} {unsaved:?}"));
        unsaved
    }
}
