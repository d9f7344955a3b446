//! Invalidations through server-assisted client-side caching.
//!
//! The node uses *broadcasting* mode (`CLIENT TRACKING ON BCAST NOLOOP PREFIX ..`), in which the server reports every
//! change that another connection makes to a matching key. The default mode doesn't work with `NOLOOP`: after the
//! client's own write, the server forgets the key and misses the next change by another client.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mtaio::ConfigError;
use mtaio::cache::Invalidator;
use parking_lot::Mutex;

use crate::protocol::reply::kind;
use crate::protocol::resp::{Frame, Garbage};

pub(crate) struct Tracking {
    /// The tracked prefixes, without the node's key prefix.
    prefixes: Vec<Vec<u8>>,
    /// The length of the node's key prefix, which is removed from reported keys.
    key_prefix_len: usize,
    /// Whether the current or last server reports changes.
    is_reported: AtomicBool,
    is_connected: AtomicBool,
    /// The list is copy-on-write, because a listener may add another listener while it is being called.
    listeners: Mutex<Arc<[Invalidator]>>,
}

impl Tracking {
    /// Tracks keys with these prefixes. An empty list disables tracking.
    pub(super) fn new(prefixes: &[Vec<u8>], key_prefix_len: usize) -> Result<Self, ConfigError> {
        for (i, one) in prefixes.iter().enumerate() {
            for other in &prefixes[i + 1..] {
                if one.starts_with(other) || other.starts_with(one) {
                    let longer = if one.len() > other.len() { one } else { other };
                    let value = format!("\"{}\"", longer.escape_ascii());
                    let allowed = "prefixes of which none begins with another";
                    return Err(ConfigError::new("track", value, allowed));
                }
            }
        }
        let is_reported = AtomicBool::new(false);
        let is_connected = AtomicBool::new(false);
        Ok(Self {
            prefixes: prefixes.to_vec(),
            key_prefix_len,
            is_reported,
            is_connected,
            listeners: Mutex::new(Arc::from([])),
        })
    }

    pub(crate) const fn is_on(&self) -> bool {
        !self.prefixes.is_empty()
    }

    pub(crate) fn prefixes(&self) -> &[Vec<u8>] {
        &self.prefixes
    }

    /// Whether the server reports changes.
    pub(super) fn is_reported(&self) -> bool {
        self.is_reported.load(Ordering::Relaxed)
    }

    pub(super) fn set_reported(&self, is_reported: bool) {
        self.is_reported.store(is_reported, Ordering::Relaxed);
    }

    /// If tracking is unavailable, reports that changes may have been missed.
    pub(crate) fn invalidate_if_untracked(&self) {
        if self.is_on() && !self.is_reported() {
            self.revalidate();
        }
    }

    pub(crate) fn add(&self, listener: Invalidator) {
        let mut listeners = self.listeners.lock();
        let still = listeners.iter().filter(|listener| !listener.is_closed()).cloned();
        let all = still.chain([listener]).collect();
        let replaced = mem::replace(&mut *listeners, all);
        drop(listeners);
        drop(replaced);
    }

    /// Reports that changes may have been missed, although no connection was lost.
    pub(super) fn revalidate(&self) {
        self.listeners().iter().for_each(Invalidator::revalidate);
    }

    /// Reports a new connection. Changes from before it may have been missed.
    pub(super) fn connected(&self) {
        self.is_connected.store(true, Ordering::Relaxed);
        self.revalidate();
    }

    /// Reports that the connection was lost, or couldn't be opened. Only the former counts as a loss.
    pub(super) fn lost(&self) {
        if self.is_connected.swap(false, Ordering::Relaxed) {
            self.listeners().iter().for_each(Invalidator::lost);
        } else {
            self.revalidate();
        }
    }

    /// Passes on an invalidation message, and returns the number of keys.
    pub(super) fn on_push(&self, push: Vec<Frame>) -> Result<usize, Garbage> {
        let Ok([topic, keys]) = <[Frame; 2]>::try_from(push) else { return Ok(0) };
        if !matches!(&topic, Frame::Bulk(topic) | Frame::Line(topic) if topic == b"invalidate") {
            return Ok(0);
        }
        let listeners = self.listeners();
        let all = || listeners.iter().for_each(Invalidator::all);
        let keys = match keys {
            Frame::Null => {
                all();
                return Ok(0);
            }
            Frame::Array(keys) => keys,
            other => return Err(Garbage(format!("an invalidation with {}", kind(&other)))),
        };
        let count = keys.len();
        for key in keys {
            match key {
                Frame::Bulk(key) => {
                    let key: Arc<[u8]> = key.get(self.key_prefix_len..).unwrap_or_default().into();
                    listeners.iter().for_each(|listener| listener.key(Arc::clone(&key)));
                }
                Frame::TooLarge(_) => all(),
                other => return Err(Garbage(format!("an invalidation with {}", kind(&other)))),
            }
        }
        Ok(count)
    }

    fn listeners(&self) -> Arc<[Invalidator]> {
        Arc::clone(&self.listeners.lock())
    }
}
