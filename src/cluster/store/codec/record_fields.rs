//! Encodes and decodes the field types that the rollout and drain codecs share, such as options,
//! lists and maps.

use imbl::OrdMap;

use super::access_codec::text;
use crate::encoding::binary::{Malformed, Reader, put_bytes, put_length};

pub(crate) fn put_text(out: &mut Vec<u8>, text: &str) {
    put_bytes(out, text.as_bytes());
}

pub(crate) fn put_texts(out: &mut Vec<u8>, texts: &[String]) {
    put_length(out, texts.len());
    for text in texts {
        put_text(out, text);
    }
}

pub(crate) fn texts(reader: &mut Reader<'_>) -> Result<Vec<String>, Malformed> {
    (0..reader.length()?).map(|_| text(reader)).collect()
}

pub(crate) fn put_optional<T>(out: &mut Vec<u8>, value: Option<T>, put: fn(&mut Vec<u8>, T)) {
    out.push(value.is_some().into());
    if let Some(value) = value {
        put(out, value);
    }
}

pub(crate) fn optional<'a, T>(
    reader: &mut Reader<'a>,
    read: fn(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Option<T>, Malformed> {
    reader.flag()?.then(|| read(reader)).transpose()
}

/// Decodes a map as a count followed by its entries. Fails unless the keys are strictly ascending.
pub(crate) fn map<K: Ord + Clone, V: Clone>(
    reader: &mut Reader<'_>,
    entry: impl Fn(&mut Reader<'_>) -> Result<(K, V), Malformed>,
) -> Result<OrdMap<K, V>, Malformed> {
    let mut map = OrdMap::new();
    for _ in 0..reader.length()? {
        let (key, value) = entry(reader)?;
        if map.get_max().is_some_and(|(last, _)| *last >= key) {
            return Err(Malformed("rollouts or drains are out of order"));
        }
        map.insert(key, value);
    }
    Ok(map)
}
