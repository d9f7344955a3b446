//! Claims a key, so that only one of the requests that share it runs.

use std::future::poll_fn;
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use mtaio::__private::{EvictionReport, EvictionRisk, EvictionWatch, RecordWrite};
use mtaio::cache::{CacheNode, NodeError, NodeFuture};
use mtaio::time::timeout;
use mtaio::{DynRuntime, Retryable, Runtime, RuntimeExt};

use super::in_flight::InFlightGuard;
use super::key::ScopedKey;
use super::record::{self, Fingerprint, Found};
use super::warnings::{Call, Warnings};
use crate::log;

const STORE_TASK: &str = "idempotency store";
const RELEASE_TASK: &str = "idempotency release";

/// The timeout for a call to the node.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// The backoff after a failed call to the node.
const BACKOFF: Duration = Duration::from_millis(500);

/// The maximum number of unconfirmed claims that can wait to be released once the node is reachable again. During an
/// outage, each request with a key adds one. Keys whose handler has run don't count, since the number of running
/// requests bounds them.
const MAX_FREED_LATER: usize = 1_000;

/// After this many leases, a handler is suspected of hanging.
const HUNG_AFTER_LEASES: u32 = 10;

/// The node, and a key in it.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) rt: DynRuntime,
    pub(super) node: Arc<dyn CacheNode>,
    pub(super) key: ScopedKey,
    pub(super) lease: Duration,
    pub(super) keep_for: Duration,
    /// The number of keys waiting to be released.
    pub(super) freed_later: Arc<AtomicUsize>,
    pub(super) warnings: Arc<Warnings>,
    pub(super) eviction: Arc<EvictionWatch>,
    /// Shared with the background tasks that write or remove the record, so that a drain waits for them too.
    pub(super) _in_flight: Arc<InFlightGuard>,
}

/// A key that this request holds. Dropping it frees the key, so that a retry runs the handler again, unless the work
/// was [marked as done](Self::count).
pub(super) struct Claim {
    place: Place,
    /// The record that marks the key as claimed by this request.
    running: Vec<u8>,
    /// The record to write if the handler ran but its response isn't stored.
    not_stored: Vec<u8>,
    is_held: bool,
    /// Whether the node has confirmed the claim.
    is_confirmed: bool,
    counts: AtomicBool,
}

pub(super) enum Claimed {
    First(Claim),
    Repeat(Found),
}

impl Place {
    /// Claims the key, or returns its existing state.
    ///
    /// On a server that is evicting, a key without a record may have had one, so it fails.
    pub(super) async fn claim(self, fingerprint: &Fingerprint) -> Result<Claimed, NodeError> {
        // Don't write to such a server, since that would evict further records.
        if self.eviction.is_evicting() && !self.eviction.is_due(self.rt.now()) {
            let record = self.get().await?.ok_or_else(|| self.reject_new_key())?;
            return Ok(Claimed::Repeat(self.decode(&record, fingerprint)));
        }

        let claimed = self.write_claim(fingerprint).await?;
        let Claimed::First(claim) = claimed else { return Ok(claimed) };
        let checked = claim.renewed_while(claim.place.require_no_eviction()).await;
        if let Err(error) = checked {
            claim.free().await;
            return Err(error);
        }
        Ok(Claimed::First(claim))
    }

    /// Fails if the server is evicting keys. Asks it first, unless a recent check has.
    ///
    /// This follows a claim that has succeeded, so that a wrong password doesn't count as a denied
    /// check, which would be the last one.
    async fn require_no_eviction(&self) -> Result<(), NodeError> {
        if self.eviction.is_due(self.rt.now()) {
            let query = Box::pin(async {
                match self.node.record_risk(&self.key.bytes).await {
                    // Records need no `EVALSHA`, so the user may lack that permission.
                    Err(NodeError::Refused { .. }) => {
                        Ok(EvictionReport::from(EvictionRisk::Denied))
                    }
                    result => result,
                }
            });
            let report = self.send(Call::Claim, query).await?;
            if self.eviction.record(self.rt.now(), report) {
                match report.risk {
                    EvictionRisk::Evicts => log::idempotency_keys_may_be_evicted(),
                    EvictionRisk::Hidden | EvictionRisk::Denied => {
                        log::idempotency_eviction_unknown();
                    }
                    EvictionRisk::None | EvictionRisk::Impossible => {}
                }
            }
        }

        if self.eviction.is_evicting() { Err(self.reject_new_key()) } else { Ok(()) }
    }

    fn reject_new_key(&self) -> NodeError {
        let error = NodeError::full(
            "it is evicting keys, or is 90 % full and may evict them: \
             give it more memory, and set `maxmemory-policy` to `noeviction`",
        );
        self.warnings.call_failed(Call::Claim, &self.key.bytes, &error);
        error
    }

    async fn write_claim(self, fingerprint: &Fingerprint) -> Result<Claimed, NodeError> {
        let owner = [self.rt.id_entropy(), self.rt.id_entropy()];
        let running = record::running(fingerprint, owner);
        // From here on, the key is released if the node's reply is lost, since the claim may have succeeded.
        let not_stored = record::not_stored(fingerprint);
        let counts = AtomicBool::new(false);
        let (is_held, is_confirmed) = (true, false);
        let mut claim = Claim { place: self, running, not_stored, is_held, is_confirmed, counts };
        for _ in 0..3 {
            let Claim { place, running, .. } = &claim;
            if place.insert_if(Call::Claim, None, running, place.lease).await? {
                claim.is_confirmed = true;
                return Ok(Claimed::First(claim));
            }
            match place.get().await? {
                // This is our own claim: a cluster connection resends a command if its reply was lost.
                Some(record) if record == *running => {
                    claim.is_confirmed = true;
                    return Ok(Claimed::First(claim));
                }
                Some(record) => {
                    let found = place.decode(&record, fingerprint);
                    claim.is_held = false;
                    return Ok(Claimed::Repeat(found));
                }
                // The key has just been released.
                None => {}
            }
        }
        claim.is_held = false;
        Ok(Claimed::Repeat(Found::Running))
    }

    fn decode(&self, record: &[u8], fingerprint: &Fingerprint) -> Found {
        record::read(record, fingerprint).unwrap_or_else(|undecodable| {
            self.warnings.record_undecodable();
            undecodable.counts_as()
        })
    }

    /// Reads the record that has prevented a claim.
    async fn get(&self) -> Result<Option<Vec<u8>>, NodeError> {
        self.send(Call::Claim, self.node.get(&self.key.bytes)).await
    }

    async fn insert_if(
        &self,
        call: Call,
        expected: Option<&[u8]>,
        record: &[u8],
        ttl: Duration,
    ) -> Result<bool, NodeError> {
        let fallback = record::without_response(record);
        let write = RecordWrite {
            key: &self.key.bytes,
            owner_len: self.key.user_len,
            expected,
            value: record,
            fallback: fallback.as_deref(),
            ttl,
        };
        self.send(call, self.node.insert_record(write)).await
    }

    /// Waits for the node's reply, and warns if it is an error or doesn't come in time.
    async fn send<T>(&self, call: Call, reply: NodeFuture<'_, T>) -> Result<T, NodeError> {
        let reply = timeout(&self.rt, NODE_TIMEOUT, reply).await;
        let reply = reply.unwrap_or_else(|elapsed| Err(elapsed.into()));
        reply.inspect_err(|error| self.warnings.call_failed(call, &self.key.bytes, error))
    }

    /// Replaces a claim's record, or inserts the new record if the node has dropped the old one. Does nothing if
    /// another request has taken over the key.
    async fn replace(
        &self,
        call: Call,
        running: &[u8],
        record: &[u8],
        ttl: Duration,
    ) -> Result<(), NodeError> {
        if !self.insert_if(call, Some(running), record, ttl).await? {
            self.insert_if(call, None, record, ttl).await?;
        }
        Ok(())
    }

    /// Replaces a claim's record with `answer` as soon as the node is reachable, or with `not_stored` if `answer` is
    /// too large for the node.
    ///
    /// No request can claim a key during an outage, so only requests that were running when it began wait here.
    async fn replace_later(self, running: Vec<u8>, answer: Vec<u8>, not_stored: Vec<u8>) {
        let ends = self.rt.now() + self.keep_for;
        let mut record = answer;
        while let Err(error) = self.replace(Call::Store, &running, &record, self.keep_for).await {
            if matches!(error, NodeError::TooLarge { .. }) && record != not_stored {
                record.clone_from(&not_stored);
            } else if self.rt.now() < ends {
                self.rt.sleep(BACKOFF).await;
            } else {
                break;
            }
        }
    }

    /// Removes the record, but only if it still belongs to this claim.
    async fn free(&self, running: &[u8]) -> Result<(), NodeError> {
        self.insert_if(Call::Release, Some(running), running, Duration::ZERO).await.map(drop)
    }

    /// Releases the key as soon as the node is reachable. The key expires anyway when its lease ends.
    async fn free_later(self, running: Vec<u8>, is_confirmed: bool) {
        let ends = self.rt.now() + self.lease;
        let counted = usize::from(!is_confirmed);
        let others = self.freed_later.fetch_add(counted, Ordering::Relaxed);
        let may_wait = is_confirmed || others < MAX_FREED_LATER;
        while self.free(&running).await.is_err_and(|error| error.is_retryable())
            && may_wait
            && self.rt.now() < ends
        {
            self.rt.sleep(BACKOFF).await;
        }
        self.freed_later.fetch_sub(counted, Ordering::Relaxed);
    }
}

impl Claim {
    /// Runs `work`, and renews the lease meanwhile.
    pub(super) async fn renewed_while<F: Future>(&self, work: F) -> F::Output {
        let Place { rt, lease, .. } = &self.place;
        let renew = async {
            let began = rt.now();
            let mut has_warned = false;
            let mut pause = *lease / 3;
            loop {
                rt.sleep(pause).await;

                let running_for = rt.now() - began;
                if !has_warned && running_for >= lease.saturating_mul(HUNG_AFTER_LEASES) {
                    has_warned = true;
                    log::handler_may_be_hung(running_for);
                }

                let running = &self.running;
                let renewed = self.place.replace(Call::Renew, running, running, *lease).await;
                // Retry sooner after an error. At the usual interval, two consecutive errors would let the lease
                // expire.
                pause = if renewed.is_ok() { *lease / 3 } else { BACKOFF.min(*lease / 3) };
            }
        };
        let mut renew = pin!(renew);
        let mut work = pin!(work);
        poll_fn(|cx| {
            let polled = work.as_mut().poll(cx);
            if polled.is_pending() {
                let _: Poll<()> = renew.as_mut().poll(cx);
            }
            polled
        })
        .await
    }

    /// Releases the key. If the node is unreachable or the future is dropped, the release is retried in the background.
    pub(super) async fn free(mut self) {
        *self.counts.get_mut() = false;
        self.is_held = self.place.free(&self.running).await.is_err();
    }

    /// Marks the work as done, so that it never runs again. If the claim is then dropped, a retry finds that the
    /// response was not stored.
    pub(super) fn count(&self) {
        self.counts.store(true, Ordering::Relaxed);
    }

    /// Stores the response, or a "not stored" marker if it is `None` or too large for the node. After an error, the
    /// write is retried in the background for as long as the response would be kept.
    pub(super) async fn answer(mut self, answer: Option<Vec<u8>>) {
        self.is_held = false;
        let place = self.place.clone();
        let running = mem::take(&mut self.running);
        let not_stored = mem::take(&mut self.not_stored);
        let record = answer.unwrap_or_else(|| not_stored.clone());
        if place.replace(Call::Store, &running, &record, place.keep_for).await.is_err() {
            let rt = place.rt.clone();
            rt.spawn_named(STORE_TASK, place.replace_later(running, record, not_stored)).detach();
        }
    }
}

impl Drop for Claim {
    /// Cleans up a claim that is still held because the handler panicked or returned an error, or the node didn't
    /// reply.
    fn drop(&mut self) {
        if !self.is_held {
            return;
        }
        let place = self.place.clone();
        let running = mem::take(&mut self.running);
        let rt = place.rt.clone();
        if *self.counts.get_mut() {
            let not_stored = mem::take(&mut self.not_stored);
            let storing = place.replace_later(running, not_stored.clone(), not_stored);
            rt.spawn_named(STORE_TASK, storing).detach();
        } else {
            rt.spawn_named(RELEASE_TASK, place.free_later(running, self.is_confirmed)).detach();
        }
    }
}
