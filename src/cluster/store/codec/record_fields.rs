//! Encodes and decodes the field types that the rollout and drain codecs share, such as options,
//! enums and maps.

use imbl::OrdMap;

use oxetcd_fleet::rollout::{Cause, View};

use super::access_codec::text;
use crate::encoding::binary::{Malformed, Reader, put_bytes, put_length, put_number};

pub(super) const CAUSES: &[Cause] = &[Cause::Operator, Cause::Reboot];

pub(super) fn put_view(out: &mut Vec<u8>, view: &View) {
    put_number(out, view.index);
    put_text(out, &view.state);
    put_text(out, &view.content);
}

pub(super) fn view(reader: &mut Reader<'_>) -> Result<View, Malformed> {
    Ok(View {
        index: reader.number()?,
        state: text(reader)?,
        content: text(reader)?,
        gap: None,
    })
}

pub(super) fn put_text(out: &mut Vec<u8>, text: &str) {
    put_bytes(out, text.as_bytes());
}

pub(super) fn put_variant<T: PartialEq>(out: &mut Vec<u8>, all: &[T], value: &T) {
    put_length(out, all.iter().take_while(|one| *one != value).count());
}

pub(super) fn variant<T: Copy>(reader: &mut Reader<'_>, all: &[T]) -> Result<T, Malformed> {
    let found = all.get(reader.length()?).copied();
    found.ok_or(Malformed("unknown value in a rollout or drain"))
}

pub(super) fn put_optional<T>(out: &mut Vec<u8>, value: Option<T>, put: fn(&mut Vec<u8>, T)) {
    out.push(value.is_some().into());
    if let Some(value) = value {
        put(out, value);
    }
}

pub(super) fn optional<'a, T>(
    reader: &mut Reader<'a>,
    read: fn(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Option<T>, Malformed> {
    reader.flag()?.then(|| read(reader)).transpose()
}

/// Decodes a map as a count followed by its entries. Fails unless the keys are strictly ascending.
pub(super) fn map<K: Ord + Clone, V: Clone>(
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
