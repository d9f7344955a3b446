//! A connection that behaves like one over a network: invalidations arrive in order, between the replies,
//! and everything in transit may be lost.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use mtaio::RuntimeExt;
use mtaio::cache::{
    CacheNode, Invalidation, Invalidations, Invalidator, MemoryNode, NodeError, NodeFuture,
};
use mtaio_sim::Sim;
use mtaio_test::ms;

use crate::cache::shared::below;

#[derive(Clone)]
pub struct Connection(Arc<Inner>);

struct Inner {
    rt: Sim,
    engine: MemoryNode,
    /// The invalidations of the engine.
    tap: Mutex<Invalidations>,
    /// The invalidations in transit, and the number of those that arrived.
    wire: Mutex<(VecDeque<Invalidation>, u64)>,
    listener: Invalidator,
    is_up: AtomicBool,
    /// How often the connection was cut.
    cuts: Mutex<u64>,
}

impl Connection {
    /// Connects a client to `engine`. Returns it with its invalidations.
    pub fn new(rt: &Sim, engine: &MemoryNode) -> (Self, Invalidations) {
        let engine = engine.client();
        let tap = Mutex::new(engine.invalidations(1_000).expect("valid settings"));
        let (listener, told) = Invalidations::channel(16).expect("valid settings");
        let inner = Inner {
            rt: rt.clone(),
            engine,
            tap,
            wire: Mutex::default(),
            listener,
            is_up: AtomicBool::new(true),
            cuts: Mutex::default(),
        };
        (Self(Arc::new(inner)), told)
    }

    /// Cuts the connection: neither replies nor invalidations arrive any more.
    pub fn cut(&self) {
        self.0.is_up.store(false, Ordering::SeqCst);
        *self.0.cuts.lock().expect("the lock should not be poisoned") += 1;
        self.0.listener.lost();
    }

    /// Restores the connection. Invalidations sent in the meantime are lost.
    pub fn mend(&self) {
        if self.0.is_up.load(Ordering::SeqCst) {
            return;
        }
        while self.told().is_some() {}
        self.0.wire.lock().expect("the lock should not be poisoned").0.clear();
        self.0.listener.lost();
        self.0.is_up.store(true, Ordering::SeqCst);
    }

    /// Delivers some of the invalidations in transit.
    pub fn deliver_some(&self) {
        self.enqueue();
        let waiting = self.0.wire.lock().expect("the lock should not be poisoned").0.len();
        self.deliver(below(&self.0.rt, waiting + 1));
    }

    fn told(&self) -> Option<Invalidation> {
        self.0.tap.lock().expect("the lock should not be poisoned").next().now_or_never().flatten()
    }

    /// Sends all pending invalidations, and returns the number of the last one.
    fn enqueue(&self) -> u64 {
        while let Some(told) = self.told() {
            self.0.wire.lock().expect("the lock should not be poisoned").0.push_back(told);
        }
        let wire = self.0.wire.lock().expect("the lock should not be poisoned");
        wire.1 + wire.0.len() as u64
    }

    fn deliver(&self, count: usize) {
        for _ in 0..count {
            let mut wire = self.0.wire.lock().expect("the lock should not be poisoned");
            let arrived = wire.0.pop_front();
            wire.1 += u64::from(arrived.is_some());
            drop(wire);
            if let Some(arrived) = arrived
                && self.0.is_up.load(Ordering::SeqCst)
            {
                self.0.listener.send(arrived);
            }
        }
    }

    /// Sends a request. The reply arrives after all earlier invalidations.
    fn call<'a, T: Send + 'a>(
        &'a self,
        call: impl FnOnce(&'a MemoryNode) -> NodeFuture<'a, T> + Send + 'a,
    ) -> NodeFuture<'a, T> {
        Box::pin(async move {
            let cuts = self.cuts();
            self.way().await;
            self.check(cuts)?;
            let answer = call(&self.0.engine).await?;
            let before = self.enqueue();
            self.way().await;
            self.check(cuts)?;
            let arrived = self.0.wire.lock().expect("the lock should not be poisoned").1;
            self.deliver(before.saturating_sub(arrived) as usize);
            Ok(answer)
        })
    }

    async fn way(&self) {
        match below(&self.0.rt, 3) {
            0 => {}
            1 => self.0.rt.yield_now().await,
            _ => self.0.rt.sleep(ms(below(&self.0.rt, 4) as u64)).await,
        }
    }

    fn cuts(&self) -> u64 {
        *self.0.cuts.lock().expect("the lock should not be poisoned")
    }

    /// Fails if the connection was cut after the request.
    fn check(&self, cuts: u64) -> Result<(), NodeError> {
        if self.0.is_up.load(Ordering::SeqCst) && self.cuts() == cuts {
            return Ok(());
        }
        Err(NodeError::unavailable("the connection was cut"))
    }
}

impl CacheNode for Connection {
    fn get<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
        self.call(move |node| node.get(key))
    }

    fn insert<'a>(
        &'a self,
        key: &'a [u8],
        value: &'a [u8],
        ttl: Option<Duration>,
    ) -> NodeFuture<'a, ()> {
        self.call(move |node| node.insert(key, value, ttl))
    }

    fn insert_if<'a>(
        &'a self,
        key: &'a [u8],
        expected: Option<&'a [u8]>,
        value: &'a [u8],
        ttl: Option<Duration>,
    ) -> NodeFuture<'a, bool> {
        self.call(move |node| node.insert_if(key, expected, value, ttl))
    }

    fn has_atomic_insert_if(&self) -> bool {
        false
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, bool> {
        self.call(move |node| node.remove(key))
    }

    fn clear<'a>(&'a self, prefix: &'a [u8]) -> NodeFuture<'a, ()> {
        self.call(move |node| node.clear(prefix))
    }

    fn ping(&self) -> NodeFuture<'_, ()> {
        self.call(|node| node.ping())
    }
}
