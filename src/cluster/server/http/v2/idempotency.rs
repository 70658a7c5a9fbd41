//! The `Idempotency-Key` header, which lets a client retry a write without applying it twice.

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::HeaderName;

use super::params::Rejection;

const HEADER: HeaderName = HeaderName::from_static("idempotency-key");

/// The name of the header, as clients write it.
const NAME: &str = "Idempotency-Key";

/// Maximum length of an idempotency key, in bytes.
const BYTES_MAX: usize = 255;

/// Returns the idempotency key of a request, if it has one.
///
/// # Errors
///
/// [`Rejection::Flag`] if the header is repeated, empty, too long, or contains anything but visible ASCII.
pub(crate) fn read_key(headers: &HeaderMap) -> Result<Option<Bytes>, Rejection> {
    let mut keys = headers.get_all(HEADER).iter();
    let Some(key) = keys.next() else {
        return Ok(None);
    };

    let is_valid = (1..=BYTES_MAX).contains(&key.len())
        && key.as_bytes().iter().all(u8::is_ascii_graphic)
        && keys.next().is_none();
    if !is_valid {
        return Err(Rejection::Flag(NAME));
    }

    Ok(Some(Bytes::copy_from_slice(key.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_visible_characters() {
        let read = |keys: &[&str]| {
            let mut headers = HeaderMap::new();
            for key in keys {
                headers.append(NAME, key.parse().expect("a value"));
            }
            read_key(&headers)
        };
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&["a-1"]), Ok(Some(Bytes::from("a-1"))));
        let long = "x".repeat(BYTES_MAX + 1);
        for keys in [&[""][..], &["a b"], &["a", "b"], &[&long]] {
            assert_eq!(read(keys), Err(Rejection::Flag(NAME)), "{keys:?}");
        }
    }
}
