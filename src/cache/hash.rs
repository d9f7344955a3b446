use twox_hash::XxHash64;

/// XXH64 with the seed 0. It is stable across processes, releases and machines. It is used to place
/// keys and detect corruption, and offers no protection against an attacker.
#[inline]
pub(super) fn xxh64(bytes: &[u8]) -> u64 {
    XxHash64::oneshot(0, bytes)
}
