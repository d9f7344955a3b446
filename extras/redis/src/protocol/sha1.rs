//! SHA-1 (RFC 3174) as a `const fn`, so that [`Script::new`](crate::Script::new) can check a hash at compile time.
//! Redis uses it only to name scripts.

const BLOCK: usize = 64;

/// Returns whether `hex` is the SHA-1 of `text`, in either case.
pub(crate) const fn is_sha1_of(hex: &str, text: &str) -> bool {
    let (hex, digest) = (hex.as_bytes(), sha1(text.as_bytes()));
    let mut i = 0;
    while i < hex.len() && i < 40 {
        let nibble = digest[i / 8] >> (28 - 4 * (i % 8)) & 0xf;
        if hex[i].to_ascii_lowercase() != b"0123456789abcdef"[nibble as usize] {
            return false;
        }
        i += 1;
    }
    hex.len() == 40
}

const fn sha1(message: &[u8]) -> [u32; 5] {
    let mut state = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476, 0xc3d2_e1f0];
    let mut rest = message;
    while let Some((block, tail)) = rest.split_first_chunk() {
        state = compress(state, block);
        rest = tail;
    }
    // The padding is a set bit, zeros, and the length in bits.
    let mut block = [0; BLOCK];
    block.split_at_mut(rest.len()).0.copy_from_slice(rest);
    block[rest.len()] = 0x80;
    if rest.len() >= BLOCK - 8 {
        state = compress(state, &block);
        block = [0; BLOCK];
    }
    block.split_at_mut(BLOCK - 8).1.copy_from_slice(&(8 * message.len() as u64).to_be_bytes());
    compress(state, &block)
}

/// Uses operators instead of `wrapping_add` and `rotate_left`, because the compiler limits the function calls in a constant.
#[allow(clippy::manual_rotate, reason = "a call counts towards that limit")]
const fn compress(state: [u32; 5], block: &[u8; BLOCK]) -> [u32; 5] {
    let [mut a, mut b, mut c, mut d, mut e] = state;
    let mut w = [0_u32; 80];
    let mut i = 0;
    while i < 80 {
        w[i] = if i < 16 {
            u32::from_be_bytes([block[4 * i], block[4 * i + 1], block[4 * i + 2], block[4 * i + 3]])
        } else {
            let mixed = w[i - 3] ^ w[i - 8] ^ w[i - 14] ^ w[i - 16];
            mixed << 1 | mixed >> 31
        };
        let (f, k) = match i {
            0..20 => (b & c | !b & d, 0x5a82_7999),
            20..40 => (b ^ c ^ d, 0x6ed9_eba1),
            40..60 => (b & c | b & d | c & d, 0x8f1b_bcdc),
            _ => (b ^ c ^ d, 0xca62_c1d6),
        };
        let sum = (a << 5 | a >> 27) as u64 + f as u64 + e as u64 + k + w[i] as u64;
        (a, b, c, d, e) = (sum as u32, a, b << 30 | b >> 2, c, d);
        i += 1;
    }
    [
        state[0].wrapping_add(a),
        state[1].wrapping_add(b),
        state[2].wrapping_add(c),
        state[3].wrapping_add(d),
        state[4].wrapping_add(e),
    ]
}
