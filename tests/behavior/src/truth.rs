//! Which values of a cache's keys are current, so that a miss or a stale hit isn't a success.

use std::collections::BTreeMap;
use std::sync::Arc;

use mtaio::{Instant, Runtime};
use parking_lot::Mutex;

use crate::world::World;

#[derive(Clone)]
pub(crate) struct Truth {
    w: World,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// When each key last changed.
    changed: BTreeMap<u64, Instant>,
    /// When the load or insert of each key and value began. `None` is a row that doesn't exist.
    as_of: BTreeMap<(u64, Option<u64>), Instant>,
}

impl Truth {
    pub(crate) fn new(w: &World) -> Self {
        Self { w: w.clone(), state: Arc::default() }
    }

    /// Records the result of a load that began at `began`.
    pub(crate) fn loaded(&self, key: u64, value: Option<u64>, began: Instant) {
        let mut state = self.state.lock();
        let as_of = state.as_of.entry((key, value)).or_insert(began);
        *as_of = began.max(*as_of);
    }

    /// Runs an insert. Unless it succeeds, both the old value and the new one are current.
    pub(crate) async fn insert<E>(
        &self,
        key: u64,
        value: u64,
        insert: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let began = self.w.now();
        self.loaded(key, Some(value), began);

        insert.await?;
        self.change(key, began);
        Ok(())
    }

    /// Call this before a removal. The row has changed by then, whatever becomes of the call.
    pub(crate) fn invalidate(&self, keys: impl IntoIterator<Item = u64>) {
        keys.into_iter().for_each(|key| self.change(key, self.w.now()));
    }

    fn change(&self, key: u64, at: Instant) {
        let mut state = self.state.lock();
        let changed = state.changed.entry(key).or_insert(at);
        *changed = at.max(*changed);
    }

    /// Call this before a read, which needn't see any later change.
    pub(crate) fn begin_read(&self) -> Read<'_> {
        Read { truth: self, changed: self.state.lock().changed.clone() }
    }
}

pub(crate) struct Read<'a> {
    truth: &'a Truth,
    changed: BTreeMap<u64, Instant>,
}

impl Read<'_> {
    /// Counts the result of a read without a loader. A miss is better than a stale value.
    pub(crate) fn count_get(&self, what: &str, key: u64, value: Option<u64>) {
        let is_current = value.is_some() && self.is_current(key, value);
        if is_current {
            self.truth.w.succeed(&format!("{what}_current"));
        }
        if is_current || value.is_none() {
            self.truth.w.succeed(&format!("{what}_not_stale"));
        }
    }

    /// Counts the result of a read whose own loader returns `id`.
    pub(crate) fn count_load(&self, key: u64, value: Option<u64>, id: u64) {
        if self.is_current(key, value) {
            self.truth.w.succeed("load_current");
            if value.is_some_and(|value| value != id) {
                self.truth.w.succeed("load_saved");
            }
        }
    }

    fn is_current(&self, key: u64, value: Option<u64>) -> bool {
        let as_of = self.truth.state.lock().as_of.get(&(key, value)).copied();
        as_of.is_some_and(|as_of| self.changed.get(&key).is_none_or(|changed| as_of >= *changed))
    }
}
