//! The operations of a transaction, which are the only recursive messages.
//!
//! etcd accepts 128 nested transactions, but the recursion limits of prost and serde_json end at 50 and 42. So these
//! messages count their own depth while they are decoded, in place of those limits.

use std::cell::Cell;

use bytes::{Buf, BufMut};
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, skip_field};
use serde::de::{Error, IgnoredAny, MapAccess};
use serde::ser::SerializeMap;

use super::json::Fields;
use super::{OpRequest, OpResponse};

/// Maximum depth of an operation: one more than the default `max-txn-ops` allows, and no more than the log can hold.
pub const NESTING_MAX: usize = 129;

const TOO_DEEP: &str = "etcdserver: too many operations in txn request";

thread_local! {
    /// The depth of the operation that this thread is decoding.
    static DEPTH: Cell<usize> = const { Cell::new(0) };
}

/// Decodes a field of an operation one level deeper. Returns `None` beyond [`NESTING_MAX`].
fn descend<T>(decode: impl FnOnce() -> T) -> Option<T> {
    let depth = DEPTH.replace(DEPTH.get() + 1);
    let decoded = (depth < NESTING_MAX).then(decode);
    DEPTH.set(depth);
    decoded
}

/// Declares a message whose only content is a oneof with the field numbers 1 to 4.
macro_rules! operation {
    ($name:ident { $field:ident: $union:ident }) => {
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct $name {
            pub $field: Option<$union>,
        }

        impl prost::Message for $name {
            fn encode_raw(&self, buffer: &mut impl BufMut) {
                if let Some(choice) = &self.$field {
                    choice.encode(buffer);
                }
            }

            #[allow(deprecated, reason = "prost has no other constructor of its error")]
            fn merge_field(
                &mut self,
                tag: u32,
                wire_type: WireType,
                buffer: &mut impl Buf,
                context: DecodeContext,
            ) -> Result<(), DecodeError> {
                if !(1..=4).contains(&tag) {
                    return skip_field(wire_type, tag, buffer, context);
                }
                let context = DecodeContext::default();
                descend(|| $union::merge(&mut self.$field, tag, wire_type, buffer, context))
                    .unwrap_or_else(|| Err(DecodeError::new(TOO_DEEP)))
            }

            fn encoded_len(&self) -> usize {
                self.$field.as_ref().map_or(0, $union::encoded_len)
            }

            fn clear(&mut self) {
                self.$field = None;
            }
        }

        impl Fields for $name {
            fn write<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
                (self.$field.as_ref()).map_or(Ok(()), |choice| choice.write(map))
            }

            fn read<'de, A: MapAccess<'de>>(
                &mut self,
                name: &str,
                map: &mut A,
            ) -> Result<(), A::Error> {
                let is_known = descend(|| $union::read(&mut self.$field, name, map));
                if !is_known.ok_or_else(|| A::Error::custom(TOO_DEEP))?? {
                    map.next_value::<IgnoredAny>()?;
                }
                Ok(())
            }
        }
    };
}

operation!(RequestOp { request: OpRequest });
operation!(ResponseOp {
    response: OpResponse
});
