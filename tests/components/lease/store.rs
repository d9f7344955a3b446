//! A server that follows the requirements of `LeaseStore`, and connections to it that can fail.

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::cache::{NodeError, NodeFuture};
use mtaio::lease::{Lease, LeaseAction, LeaseReply, LeaseRequest, LeaseStore, Once};
use mtaio::{DynRuntime, Instant, Runtime, RuntimeExt};

use super::{SECOND, lock};

#[derive(Clone)]
pub(super) struct Server {
    rt: DynRuntime,
    bug: Option<Bug>,
    entries: Arc<Mutex<BTreeMap<String, Entry>>>,
}

/// A requirement that the server breaks, to show that the checks notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    ExpiresEarly,
    ReusesFences,
    NeverExpires,
}

struct Entry {
    holder: String,
    fence: u64,
    end: Instant,
    /// Each waiter, and when it loses its place.
    waiters: Vec<(String, Instant)>,
}

impl Server {
    pub(super) fn new(rt: &impl Runtime) -> Self {
        Self::with_bug(rt, None)
    }

    pub(super) fn with_bug(rt: &impl Runtime, bug: Option<Bug>) -> Self {
        Self { rt: DynRuntime::new(rt), bug, entries: Arc::default() }
    }

    pub(super) fn connect(&self) -> Store {
        Store { server: self.clone(), link: Arc::default() }
    }

    /// Ends all leases, as when the server's clock jumps forward.
    pub(super) fn expire_all(&self) {
        for entry in lock(&self.entries).values_mut() {
            entry.end = Instant::ZERO;
        }
    }

    /// Counts the waiters, including those whose place has expired since the last request.
    pub(super) fn waiters(&self) -> usize {
        lock(&self.entries).values().map(|entry| entry.waiters.len()).sum()
    }

    fn apply(&self, key: &str, caller: &str, action: LeaseAction) -> LeaseReply {
        let mut entries = lock(&self.entries);
        let now = self.rt.now();
        let unused = || Entry { holder: String::new(), fence: 0, end: now, waiters: Vec::new() };
        let entry = entries.entry(key.to_owned()).or_insert_with(unused);
        entry.waiters.retain(|(_, end)| now < *end);

        let is_own = entry.holder == caller;
        let is_free = entry.end <= now;
        let denied = LeaseReply::Taken(entry.end.saturating_duration_since(now));
        let ttl = match action {
            LeaseAction::Acquire { ttl, .. } if is_own && !is_free => ttl,
            LeaseAction::Acquire { ttl, queue_for } => {
                let is_next = queue_for.is_zero() || entry.enqueue(caller, now + queue_for) == 0;
                if !is_free || !is_next {
                    return denied;
                }
                entry.dequeue(caller);
                entry.holder = caller.to_owned();
                entry.fence += u64::from(self.bug != Some(Bug::ReusesFences));
                ttl
            }
            LeaseAction::Renew { fence, ttl } if is_own && fence == entry.fence => ttl,
            LeaseAction::Release { fence } if is_own && fence == entry.fence => Duration::ZERO,
            LeaseAction::Renew { .. } | LeaseAction::Release { .. } => return denied,
            LeaseAction::Withdraw => {
                entry.dequeue(caller);
                if !is_own {
                    return denied;
                }
                Duration::ZERO
            }
        };

        entry.end = match self.bug {
            Some(Bug::ExpiresEarly) => now + ttl / 2,
            Some(Bug::NeverExpires) => now + ttl * 1_000_000,
            _ => now + ttl,
        };
        LeaseReply::Held(entry.fence)
    }
}

impl Entry {
    /// Adds a waiter or extends its place, and returns its position.
    fn enqueue(&mut self, caller: &str, end: Instant) -> usize {
        if let Some(position) = self.waiters.iter().position(|(name, _)| name == caller) {
            self.waiters[position].1 = end;
            return position;
        }
        self.waiters.push((caller.to_owned(), end));
        self.waiters.len() - 1
    }

    fn dequeue(&mut self, caller: &str) {
        self.waiters.retain(|(name, _)| name != caller);
    }
}

/// What happens to a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Mode {
    #[default]
    Up,
    Down,
    Rejects,
    Hangs,
    /// It takes effect, and then the connection breaks.
    LosesReply,
    /// It takes effect immediately, and the reply takes this long.
    SlowReply(Duration),
    /// It takes effect after this long, even if its caller has left.
    SlowRequest(Duration),
}

/// One instance's connection to the server.
#[derive(Clone)]
pub(super) struct Store {
    server: Server,
    link: Arc<Mutex<Link>>,
}

#[derive(Default)]
struct Link {
    mode: Mode,
    script: VecDeque<Mode>,
    sent: Vec<(Instant, LeaseAction)>,
}

impl Store {
    pub(super) fn lease(&self) -> Lease {
        Lease::builder(self, "reports").build(&self.server.rt).expect("valid settings")
    }

    pub(super) fn once(&self) -> Once {
        Once::builder(self, "reports").build(&self.server.rt).expect("valid settings")
    }

    pub(super) fn set(&self, mode: Mode) {
        lock(&self.link).mode = mode;
    }

    /// Overrides the mode for the next requests, one each.
    pub(super) fn script(&self, modes: &[Mode]) {
        lock(&self.link).script.extend(modes);
    }

    /// Takes the requests so far, each with its time in milliseconds.
    pub(super) fn sent(&self) -> Vec<(u128, LeaseAction)> {
        let sent = &mut lock(&self.link).sent;
        sent.drain(..).map(|(at, action)| ((at - Instant::ZERO).as_millis(), action)).collect()
    }

    fn next_mode(&self, action: LeaseAction) -> Mode {
        let mut link = lock(&self.link);
        link.sent.push((self.server.rt.now(), action));
        link.script.pop_front().unwrap_or(link.mode)
    }
}

impl LeaseStore for Store {
    fn hold<'a>(&'a self, request: LeaseRequest<'a>) -> NodeFuture<'a, LeaseReply> {
        assert!(request.key.len() <= 400, "{request:?}");
        assert_eq!(request.holder.len(), 32, "{request:?}");
        assert!(request.holder.bytes().all(|byte| byte.is_ascii_hexdigit()), "{request:?}");

        let server = self.server.clone();
        let key = request.key.to_owned();
        let caller = request.holder.to_owned();
        let action = request.action;
        let apply = move || server.apply(&key, &caller, action);
        let reset = || NodeError::Unavailable { source: "reset".into(), retry_after: Some(SECOND) };

        Box::pin(async move {
            let rt = &self.server.rt;
            let mode = self.next_mode(action);
            rt.yield_now().await;
            match mode {
                Mode::Up => Ok(apply()),
                Mode::Down => Err(reset()),
                Mode::Rejects => Err(NodeError::Refused { reason: "wrong password".into() }),
                Mode::Hangs => pending().await,
                Mode::LosesReply => {
                    apply();
                    Err(reset())
                }
                Mode::SlowReply(delay) => {
                    let reply = apply();
                    rt.sleep(delay).await;
                    Ok(reply)
                }
                Mode::SlowRequest(delay) => {
                    let arrival = rt.sleep(delay);
                    let reply = rt.spawn(async move {
                        arrival.await;
                        apply()
                    });
                    Ok(reply.detach_on_drop().await.expect("the server should not panic"))
                }
            }
        })
    }
}
