//! Counting the comparisons and operations of an encoded transaction. Each takes two bytes or more there, and about a hundred
//! times as many once it is decoded.

use prost::encoding::{DecodeContext, WireType, decode_key, skip_field};
use tonic::Status;

use oxetcd_base::proto::NESTING_MAX;
use oxetcd_store::mvcc::Error;

use super::Format;

/// Maximum nesting of messages: more than the decoder allows.
const DEPTH_MAX: usize = 2 * (NESTING_MAX + 1);

/// The messages of a transaction that can contain another one.
#[derive(Clone, Copy)]
enum Container {
    TxnRequest,
    RequestOp,
}

/// Fails if a transaction has more than `max` comparisons and operations at all levels together.
///
/// # Errors
///
/// etcd's `too many operations`; `Internal` for malformed protobuf.
pub(super) fn check(format: Format, request: &[u8], max: usize) -> Result<(), Status> {
    if request.len() / 2 <= max {
        return Ok(());
    }
    let count = match format {
        Format::Json => count_elements(request),
        Format::Protobuf => count_fields(request, Container::TxnRequest, 0).ok_or_else(|| {
            Status::internal("grpc: error unmarshalling request: malformed or nested too deeply")
        })?,
    };
    if count > max {
        return Err(Error::TooManyOps.into());
    }
    Ok(())
}

/// Returns the count in a protobuf message; `None` if it is malformed.
fn count_fields(mut message: &[u8], container: Container, depth: usize) -> Option<usize> {
    let mut count = 0;
    while !message.is_empty() {
        let (tag, wire_type) = decode_key(&mut message)
            .ok()
            .filter(|_| depth < DEPTH_MAX)?;
        if wire_type != WireType::LengthDelimited {
            skip_field(wire_type, tag, &mut message, DecodeContext::default()).ok()?;
            continue;
        }
        let length = prost::decode_length_delimiter(&mut message).ok()?;
        let field = message.split_off(..length)?;
        count += match (container, tag) {
            (Container::TxnRequest, 1) => 1,
            (Container::TxnRequest, 2 | 3) => {
                1 + count_fields(field, Container::RequestOp, depth + 1)?
            }
            (Container::RequestOp, 4) => count_fields(field, Container::TxnRequest, depth + 1)?,
            _ => 0,
        };
    }
    Some(count)
}

/// Returns the number of elements in all arrays of a JSON text; a transaction has no other arrays. The decoder checks the syntax.
fn count_elements(mut text: &[u8]) -> usize {
    let (mut count, mut brackets, mut is_element_next) = (0, Vec::new(), false);
    while let Some(&byte) = text.split_off_first() {
        if byte.is_ascii_whitespace() {
            continue;
        }
        count += usize::from(is_element_next && byte != b']');
        match byte {
            b'[' | b'{' => brackets.push(byte),
            b']' | b'}' => drop(brackets.pop()),
            b'"' => text = skip_string(text),
            _ => {}
        }
        is_element_next = matches!(byte, b'[' | b',') && brackets.last() == Some(&b'[');
    }
    count
}

/// Returns the text after the quote that ends a string.
fn skip_string(mut text: &[u8]) -> &[u8] {
    while let Some(at) = memchr::memchr2(b'"', b'\\', text) {
        if text[at] == b'"' {
            return &text[at + 1..];
        }
        text = text.get(at + 2..).unwrap_or_default();
    }
    &[]
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use oxetcd_base::proto::TxnRequest;

    use super::*;

    #[test]
    fn both_formats_are_counted_at_all_levels() {
        let json = br#"{"compare": [ {"key": "YQ==", "version": 1}, null ], "x": "[\"1,2\\", "failure": [ ],
            "success": [{"request_put": {"key": "EgASAA==", "lease": 7}},
                {"request_txn": {"compare": [{}], "failure": [{"request_txn": {"success": [{}]}}]}}]}"#;
        let txn: TxnRequest = Format::Json.decode(&json[..]).expect("valid");
        // With an unknown field.
        let protobuf = [&b"\x48\x01"[..], &txn.encode_to_vec()].concat();
        for (format, request) in [(Format::Json, &json[..]), (Format::Protobuf, &protobuf)] {
            assert!(check(format, request, 7).is_ok(), "{format:?}");
            let refused = check(format, request, 6).expect_err("too many");
            assert_eq!(refused.message(), Error::TooManyOps.to_string());
        }
    }

    /// The decoder would find the error only after it has decoded the operations.
    #[test]
    fn a_transaction_that_is_longer_than_its_operation_is_malformed() {
        let request = [&b"\x12\x02\x22\x64"[..], &b"\x12\x00".repeat(50)].concat();
        let refused = check(Format::Protobuf, &request, 51).expect_err("malformed");
        assert_eq!(refused.code(), tonic::Code::Internal);
    }
}
