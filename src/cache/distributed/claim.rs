//! Claims, which elect the process that refreshes a key.
//!
//! A claim only saves work. If two processes hold one, both load, and the first write wins.

use std::time::Duration;

use mtaio_runtime::Runtime;

use super::distributed_cache::DistributedCache;
use super::read::Gap;

/// In a claim's key, this goes between the namespace and the rest of the value's key. The claim is
/// thus outside the cache's key prefix, and near caches ignore changes to it.
const MARK: &[u8] = b"\0refresh";

pub(in crate::cache) struct Claim {
    /// The node that has the claim, or `None` if no node could store it.
    node: Option<usize>,
    key: Vec<u8>,
    token: [u8; 8],
}

impl<K: 'static, V: 'static> DistributedCache<K, V> {
    /// Claims the refresh of a key for up to `ttl`. Returns `None` if another process has done so.
    pub(in crate::cache) async fn claim(&self, gap: Gap, ttl: Duration) -> Option<Claim> {
        let replicas = &self.0.replicas;
        let (namespace, rest) = gap.key.split_at(replicas.namespace().len());
        let key = [namespace, MARK, rest].concat();
        let token = replicas.rt.id_entropy().to_le_bytes();

        let nodes = replicas.places.pick(&gap.key);
        for node in nodes.iter() {
            let claimed = replicas.call(node, |node| node.insert_if(&key, None, &token, Some(ttl)));
            match claimed.await {
                Ok(true) => return Some(Claim { node: Some(node), key, token }),
                Ok(false) => return None,
                Err(failure) => replicas.warn_of_node(node, &failure),
            }
        }
        Some(Claim { node: None, key, token })
    }

    /// Ends a claim early. If that fails, the claim expires.
    pub(in crate::cache) async fn release(&self, claim: Claim) {
        let Claim { node: Some(node), key, token } = claim else { return };
        let ttl = Some(Duration::ZERO);
        let replicas = &self.0.replicas;
        let released = replicas.call(node, |node| node.insert_if(&key, Some(&token), b"", ttl));
        if let Err(failure) = released.await {
            replicas.warn_of_node(node, &failure);
        }
    }
}
