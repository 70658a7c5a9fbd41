//! Parses keys, secrets and signatures, which have a fixed number of hex digits.

use data_encoding::HEXLOWER_PERMISSIVE;

/// Returns the bytes of exactly `2 * N` digits, in either case.
pub(super) fn decode<const N: usize>(text: &str) -> Option<[u8; N]> {
    let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?;
    bytes.try_into().ok()
}
