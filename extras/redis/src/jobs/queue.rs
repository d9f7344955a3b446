use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;

use super::push::Pushes;
use super::script::KEYS;
use super::wakeups::Wakeups;
use crate::eviction::{Eviction, Keys};

/// The state that a process keeps for a queue.
pub(super) struct Queue {
    /// The keys of the queue on the server.
    pub(super) keys: [String; KEYS.len()],
    pub(super) wakeups: Arc<Wakeups>,
    /// Whether a push has checked the settings of this queue's server. In a cluster, queues can be on different
    /// servers.
    pub(super) is_checked: AtomicBool,
    pub(super) eviction: Eviction,
    pub(super) pushes: Pushes,
}

/// The queues of a store.
#[derive(Default)]
pub(super) struct Queues {
    /// The queues that have been used, by name.
    used: Mutex<BTreeMap<Arc<str>, Arc<Queue>>>,
    /// Whether the server has rejected a poll of several queues, as a cluster does.
    pub(super) are_sharded: AtomicBool,
}

impl Queues {
    pub(super) fn get(&self, prefix: &str, name: &str) -> Arc<Queue> {
        let mut queues = self.used.lock();
        if let Some(queue) = queues.get(name) {
            return Arc::clone(queue);
        }
        let keys = keys(prefix, name);
        let eviction = Eviction::new(&keys[0], Keys::Persistent);
        let queue = Arc::new(Queue {
            keys,
            wakeups: Arc::default(),
            is_checked: AtomicBool::new(false),
            eviction,
            pushes: Pushes::default(),
        });
        queues.insert(name.into(), Arc::clone(&queue));
        queue
    }

    pub(super) fn all(&self) -> Vec<Arc<Queue>> {
        self.used.lock().values().cloned().collect()
    }
}

impl Queue {
    /// The channel on which changes are announced.
    pub(super) const fn channel(&self) -> &[u8] {
        let [.., channel] = &self.keys;
        channel.as_bytes()
    }
}

/// The braces make a cluster keep all keys of a queue on one server.
fn keys(prefix: &str, name: &str) -> [String; KEYS.len()] {
    let (prefix, name) = (escape(prefix), escape(name));
    KEYS.map(|part| format!("{prefix}mtaio:jobs:{{{name}}}{part}"))
}

/// Escapes braces in user input, which would change the hash slot or make two queues' keys collide.
fn escape(text: &str) -> String {
    text.replace('%', "%25").replace('{', "%7B").replace('}', "%7D")
}
