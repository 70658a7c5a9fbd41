//! Hashes that all members compute the same way. They are not cryptographic.

use twox_hash::XxHash3_64;

pub fn bytes(bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot(bytes)
}

/// Returns a 128-bit hash. Accidental collisions are negligible, so callers can store the hash
/// instead of the input.
pub fn wide(bytes: &[u8]) -> [u64; 2] {
    [0, 0x9e37_79b9_7f4a_7c15].map(|seed| XxHash3_64::oneshot_with_seed(seed, bytes))
}

/// Combines several numbers into one hash. Each mixing step is a bijection, so changing a single
/// number always changes the result.
pub fn numbers<const N: usize>(numbers: [u64; N]) -> u64 {
    numbers.into_iter().fold(0, |hash, number| {
        let mixed = (hash ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed ^ (mixed >> 32)
    })
}
