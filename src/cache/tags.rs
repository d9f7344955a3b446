//! How all tiers identify a tag.

/// Hashes a tag to a number that is the same in all processes. Colliding tags are invalidated together.
pub(crate) fn number(tag: &str) -> u64 {
    super::hash::xxh64(tag.as_bytes())
}
