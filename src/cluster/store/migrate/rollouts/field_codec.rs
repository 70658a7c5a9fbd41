//! Encodes and decodes the views and the enums that both formats of the records have.

use super::messages::{Cause, View};
use crate::codec::access_codec::text;
use crate::codec::record_fields::put_text;
use crate::encoding::binary::{Malformed, Reader, put_length, put_number};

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
    })
}

pub(super) fn put_variant<T: PartialEq>(out: &mut Vec<u8>, all: &[T], value: &T) {
    put_length(out, all.iter().take_while(|one| *one != value).count());
}

pub(super) fn variant<T: Copy>(reader: &mut Reader<'_>, all: &[T]) -> Result<T, Malformed> {
    let found = all.get(reader.length()?).copied();
    found.ok_or(Malformed("unknown value in a rollout or drain"))
}
