//! Encodes and decodes the fields that several commands share: node content, optional values and
//! TTLs.

use std::time::Duration;

use bytes::Bytes;

use crate::encoding::binary::{Malformed, Reader, put_bytes, put_number, put_path};
use crate::{Content, Path};

/// Appends an operation that creates a node: the type tag `kind`, then the node's path, content and
/// TTL.
pub(crate) fn put_new(
    out: &mut Vec<u8>,
    kind: u8,
    path: &Path,
    content: &Content,
    ttl: Option<Duration>,
) {
    out.push(kind);
    put_path(out, path);
    match content {
        Content::Value(value) => put_option(out, Some(value)),
        Content::Directory => put_option(out, None),
    }
    put_ttl(out, ttl);
}

/// Decodes the content of a new node. An absent value means a directory.
pub(crate) fn content(reader: &mut Reader<'_>) -> Result<Content, Malformed> {
    Ok(option(reader)?.map_or(Content::Directory, Content::Value))
}

pub(crate) fn put_option(out: &mut Vec<u8>, value: Option<&[u8]>) {
    out.push(u8::from(value.is_some()));
    if let Some(value) = value {
        put_bytes(out, value);
    }
}

pub(crate) fn option(reader: &mut Reader<'_>) -> Result<Option<Bytes>, Malformed> {
    reader.flag()?.then(|| reader.value()).transpose()
}

pub(crate) fn put_ttl(out: &mut Vec<u8>, ttl: Option<Duration>) {
    out.push(u8::from(ttl.is_some()));
    if let Some(ttl) = ttl {
        put_number(out, ttl.as_secs());
        put_number(out, u64::from(ttl.subsec_nanos()));
    }
}

pub(crate) fn ttl(reader: &mut Reader<'_>) -> Result<Option<Duration>, Malformed> {
    if !reader.flag()? {
        return Ok(None);
    }
    let seconds = reader.number()?;
    let nanos = reader.number()?;
    match u32::try_from(nanos) {
        Ok(nanos) if nanos < 1_000_000_000 => Ok(Some(Duration::new(seconds, nanos))),
        Ok(_) | Err(_) => Err(Malformed("too many nanoseconds")),
    }
}
