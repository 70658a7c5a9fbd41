//! The repair of requests that h2 takes for malformed or misreads, before it decodes them.
//!
//! - etcd ignores `:authority`, and its clients rely on that: those of 3.4 send a whole URL for `endpoint status`, and others
//!   the path of a unix socket.
//! - A `:path` may be any target that [HTTP/1 takes](head). If it is not plain, it passes h2 in a header, and [`restore_target`]
//!   puts it back.
//!
//! A placeholder of the same length replaces such a value, so both sides' HPACK tables stay in step.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use bytes::{Bytes, BytesMut};
use hyper::header::HeaderName;
use hyper::http::uri::{Authority, PathAndQuery};
use hyper::{Request, Uri};
use tracing::info;

use oxetcd_base::util::escape::quote_go;

use super::hpack::{Cursor, FIELD_OVERHEAD, FIRST_DYNAMIC, TABLE_BYTES, write_string};
use crate::http::http1::head::{self, HEADER_BYTES_MAX, LongQuery};
use crate::http::reply::BadHead;

/// The length of the longest target in a [`Uri`].
const URI_BYTES_MAX: usize = u16::MAX as usize - 1;

/// The header for a target. Its name is a secret, or a client could show a reverse proxy one target and us another.
static CARRIER: LazyLock<HeaderName> = LazyLock::new(|| {
    let name = format!("target-{:x}", RandomState::new().hash_one(()));
    HeaderName::try_from(name).expect("a token")
});

/// Whether to log the `:authority` that a client or a proxy sends, as etcd does with `GODEBUG=http2debug=2`.
static LOGS_AUTHORITY: LazyLock<bool> = LazyLock::new(|| {
    let settings = std::env::var("GODEBUG").unwrap_or_default();
    settings.split(',').any(|setting| setting == "http2debug=2")
});

/// The fields that are repaired.
#[derive(Clone, Copy)]
enum Name {
    Authority,
    Path,
}

/// The entries for these fields in a client's dynamic table. Some may be evicted there; h2 refuses their indexes.
#[derive(Default)]
pub(super) struct Table {
    /// The number of fields that the client has inserted, with any name.
    inserted: usize,
    entries: VecDeque<Entry>,
    bytes: usize,
}

struct Entry {
    /// Its position among the inserted fields.
    number: usize,
    name: Name,
    bytes: usize,
    /// The value for [`CARRIER`], if h2 has a placeholder.
    target: Option<Bytes>,
}

/// A header block with placeholders, and the value for [`CARRIER`].
pub(super) struct Repaired<'a> {
    pub(super) fields: Cow<'a, [u8]>,
    /// The number of fields and of changes of the table's size.
    pub(super) count: usize,
    target: Option<Bytes>,
}

impl Table {
    /// Repairs the next header block, whose fields begin at `start`. Returns none if it is not valid HPACK.
    pub(super) fn repair<'a>(&mut self, block: &'a [u8], start: usize) -> Option<Repaired<'a>> {
        let mut cursor = Cursor { block, at: start };
        let (mut fields, mut copied, mut target) = (Vec::new(), 0, None);
        let mut count = 0;
        while let Some(&first) = block.get(cursor.at) {
            count += 1;
            let index = match first {
                0x80.. => {
                    let entry = self.find(cursor.read_integer(7)?);
                    target = entry.and_then(|entry| entry.target.clone()).or(target);
                    continue;
                }
                0x40.. => cursor.read_integer(6)?,
                // A new size of the table.
                0x20.. => {
                    cursor.read_integer(5)?;
                    continue;
                }
                _ => cursor.read_integer(4)?,
            };
            let name = match index {
                0 => match &*cursor.read_string()?.decode()? {
                    b":authority" => Some(Name::Authority),
                    b":path" => Some(Name::Path),
                    _ => None,
                },
                1 => Some(Name::Authority),
                4 | 5 => Some(Name::Path),
                _ => self.find(index).map(|entry| entry.name),
            };
            let (value_start, value) = (cursor.at, cursor.read_string()?);
            let is_inserted = first >= 0x40;
            self.inserted += usize::from(is_inserted);
            let Some(name) = name else { continue };
            let value = value.decode()?;
            if matches!(name, Name::Authority) && *LOGS_AUTHORITY {
                let authority = quote_go(&value);
                info!("http2: decoded hpack field header field \":authority\" = {authority}");
            }

            let (is_valid, filler) = match name {
                Name::Authority => (Authority::try_from(&*value).is_ok(), b'-'),
                Name::Path => (head::is_plain_target(&value), b'/'),
            };
            let mut carried = None;
            if !is_valid {
                fields.extend_from_slice(&block[copied..value_start]);
                copied = cursor.at;
                // From this length on, any value just empties the table.
                write_string(&mut fields, &vec![filler; value.len().min(TABLE_BYTES)]);
                carried = matches!(name, Name::Path).then(|| escape_controls(&value));
            }
            target = carried.clone().or(target);
            if is_inserted {
                self.insert(name, value.len() + FIELD_OVERHEAD, carried);
            }
        }
        let fields = if copied == 0 {
            Cow::Borrowed(block)
        } else {
            fields.extend_from_slice(&block[copied..]);
            Cow::Owned(fields)
        };
        Some(Repaired {
            fields,
            count,
            target,
        })
    }

    fn find(&self, index: usize) -> Option<&Entry> {
        let number = (self.inserted).checked_sub(index.checked_sub(FIRST_DYNAMIC)?)?;
        let position = (self.entries).binary_search_by_key(&number, |entry| entry.number);
        self.entries.get(position.ok()?)
    }

    fn insert(&mut self, name: Name, bytes: usize, target: Option<Bytes>) {
        self.bytes += bytes;
        self.entries.push_back(Entry {
            number: self.inserted,
            name,
            bytes,
            target,
        });
        while self.bytes > TABLE_BYTES
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= oldest.bytes;
        }
    }
}

impl Repaired<'_> {
    /// Returns the block for h2; none if it is that of the client.
    pub(super) fn into_changed(self) -> Option<Vec<u8>> {
        match (self.fields, self.target) {
            (Cow::Borrowed(_), None) => None,
            (Cow::Owned(block), None) => Some(block),
            (fields, Some(target)) => {
                let mut block = fields.into_owned();
                // A literal that is not inserted into the table.
                block.push(0);
                write_string(&mut block, CARRIER.as_ref());
                write_string(&mut block, &target);
                Some(block)
            }
        }
    }
}

/// Returns whether the URI of a request is a placeholder.
pub(super) fn has_placeholder<B>(request: &Request<B>) -> bool {
    request.headers().contains_key(&*CARRIER)
}

/// Gives a request the URI and the [`LongQuery`] that it would have with HTTP/1. Returns the length of its head.
///
/// # Errors
///
/// [`BadHead`]: HTTP/1 refuses such a head too.
pub(super) fn restore_target<B>(request: &mut Request<B>) -> Result<usize, BadHead> {
    let carried = request.headers_mut().remove(&*CARRIER);
    let fields = request.headers().iter();
    let fields = fields.map(|(name, value)| name.as_str().len() + value.len() + FIELD_OVERHEAD);
    let authority = request.uri().authority().map(|host| host.as_str().len());
    let length = authority.unwrap_or(0) + fields.sum::<usize>();
    if length > HEADER_BYTES_MAX {
        return Err(BadHead::LongHeaders);
    }
    let Some(carried) = carried else {
        return Ok(length);
    };
    let (target, query) = head::split_long_query(carried.as_bytes());
    let mut escaped = BytesMut::new();
    head::escape_into(&mut escaped, target);
    if escaped.len() > URI_BYTES_MAX {
        return Err(BadHead::LongTarget);
    }
    let target = PathAndQuery::from_maybe_shared(escaped.freeze());
    let mut parts = request.uri().clone().into_parts();
    parts.path_and_query = Some(target.map_err(|_| BadHead::InvalidTarget)?);
    *request.uri_mut() = Uri::from_parts(parts).map_err(|_| BadHead::InvalidTarget)?;
    if let Some(query) = query {
        request.extensions_mut().insert(LongQuery(query));
    }
    Ok(length + carried.len())
}

/// Escapes only the bytes that no header may have, so that a long target still fits the limit.
fn escape_controls(target: &[u8]) -> Bytes {
    let mut escaped = BytesMut::with_capacity(target.len());
    for byte in target {
        if byte.is_ascii_control() {
            head::escape_into(&mut escaped, &[*byte]);
        } else {
            escaped.extend_from_slice(&[*byte]);
        }
    }
    escaped.freeze()
}
