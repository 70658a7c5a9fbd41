//! Digests for detecting changes to keys and files.

use data_encoding::HEXLOWER;
use ring::digest::{Context, SHA256};

/// Returns the hexadecimal SHA-256 of the parts, each prefixed with its length.
pub fn digest<'p>(parts: impl IntoIterator<Item = &'p [u8]>) -> String {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_le_bytes());
        context.update(part);
    }
    HEXLOWER.encode(context.finish().as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_borders_of_the_parts_count() {
        let one = digest([b"ab".as_slice(), b"c"]);
        assert_eq!(one.len(), 64);
        assert_ne!(one, digest([b"a".as_slice(), b"bc"]));
    }
}
