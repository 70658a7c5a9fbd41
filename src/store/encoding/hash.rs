//! Hashes that all members compute the same way. They are not cryptographic.

use twox_hash::XxHash3_64;

/// The hash of bytes.
pub(crate) fn bytes(bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot(bytes)
}

/// Returns a 128-bit hash of bytes, wide enough to stand in for them.
pub(crate) fn wide(bytes: &[u8]) -> [u64; 2] {
    [0, 0x9e37_79b9_7f4a_7c15].map(|seed| XxHash3_64::oneshot_with_seed(seed, bytes))
}

/// The hash of numbers. Each step is a bijection, so that a difference in one number always changes the result.
pub(crate) fn numbers<const N: usize>(numbers: [u64; N]) -> u64 {
    numbers.into_iter().fold(0, |hash, number| {
        let mixed = (hash ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed ^ (mixed >> 32)
    })
}
