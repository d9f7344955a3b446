//! The reports of a server about evicting keys. Leases and idempotency records depend on them.

/// Whether a server deletes keys early when its memory is full, from the lowest risk to the highest.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EvictionRisk {
    /// The store has no such setting, so one check is enough.
    Impossible,
    None,
    /// The server replies to `INFO` without its policy.
    Hidden,
    /// The user may not run `INFO`.
    Denied,
    Evicts,
}

/// The result of asking a server about eviction.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct EvictionReport {
    pub risk: EvictionRisk,
    /// Whether the policy may evict keys, and the memory is nearly full.
    pub evicts_soon: bool,
    pub evicted_keys: u64,
    /// Identifies the process that has counted `evicted_keys`. Each shard has its own count.
    pub process: u64,
}

impl From<EvictionRisk> for EvictionReport {
    fn from(risk: EvictionRisk) -> Self {
        Self { risk, evicts_soon: false, evicted_keys: 0, process: 0 }
    }
}
