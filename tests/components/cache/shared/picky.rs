//! A node that rejects some calls.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::cache::{CacheNode, NodeError, NodeFuture};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::ms;

use crate::cache::shared::{Node, three};

pub type ReadError = fn() -> NodeError;
pub type Rejection = fn(Option<Duration>) -> Option<NodeError>;

/// A node that rejects writes, depending on their time to live.
#[derive(Clone)]
pub struct Picky {
    pub node: Node,
    pub rejection: Arc<Mutex<Rejection>>,
    pub unreadable: Option<(&'static [u8], ReadError)>,
    /// Whether it rejects reads and writes alike, as after a failed login.
    pub denies_all: Arc<AtomicBool>,
}

pub const FULL: Rejection = |ttl| (ttl != Some(Duration::ZERO)).then(|| NodeError::full("OOM"));
pub const READ_ONLY: Rejection = |_| Some(NodeError::unavailable("READONLY"));
pub const DENIED: Rejection = |_| Some(NodeError::refused("NOPERM"));

impl Picky {
    pub fn new<R: Runtime>(rt: &R) -> [Self; 1] {
        let [node, ..] = three(rt, ms(0));
        let rejection: Rejection = |_| None;
        let rejection = Arc::new(Mutex::new(rejection));
        [Self { node, rejection, unreadable: None, denies_all: Arc::default() }]
    }

    /// Starts or stops rejecting both reads and writes.
    pub fn deny_all(&self, denies_all: bool) {
        self.denies_all.store(denies_all, Ordering::Relaxed);
        self.reject(if denies_all { DENIED } else { |_| None });
    }

    pub fn reject(&self, rejection: Rejection) {
        *self.rejection.lock().expect("no test has panicked") = rejection;
    }

    /// How many requests arrive within `period`.
    pub async fn calls_within<R: Runtime>(&self, rt: &R, period: Duration) -> u64 {
        let before = self.node.stats().calls;
        rt.sleep(period).await;
        self.node.stats().calls - before
    }
}

impl CacheNode for Picky {
    mtaio_test::non_atomic_insert_if!();

    fn get<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
        if self.denies_all.load(Ordering::Relaxed) {
            return Box::pin(async { Err(NodeError::refused("WRONGPASS")) });
        }
        match self.unreadable.filter(|(unreadable, _)| *unreadable == key) {
            Some((_, error)) => Box::pin(async move { Err(error()) }),
            None => self.node.get(key),
        }
    }

    fn insert<'a>(
        &'a self,
        key: &'a [u8],
        value: &'a [u8],
        ttl: Option<Duration>,
    ) -> NodeFuture<'a, ()> {
        match self.rejection.lock().expect("no test has panicked")(ttl) {
            Some(error) => Box::pin(async { Err(error) }),
            None => self.node.insert(key, value, ttl),
        }
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, bool> {
        self.node.remove(key)
    }

    fn clear<'a>(&'a self, prefix: &'a [u8]) -> NodeFuture<'a, ()> {
        self.node.clear(prefix)
    }

    fn ping(&self) -> NodeFuture<'_, ()> {
        self.node.ping()
    }
}
