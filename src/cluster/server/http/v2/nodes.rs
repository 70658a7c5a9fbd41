//! Encodes keys and events as JSON. Large responses are generated in chunks, as the client reads them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{BufMut, Bytes, BytesMut};
use hyper::Request;
use jiff::Timestamp;

use oxetcd_store::{
    Action, ClusterTime, Event, FoundNode, NodeView, Place, Step, TransactionResult, Value, Walk,
    WallTime,
};
use oxetcd_system::net::watch::EXACT_PARAMETER;

use super::json;
use crate::http::http1::body::Body;
use crate::service::Clock;

/// The target size of a response chunk, in bytes. The chunk's last node may exceed it.
const PIECE_BYTES: usize = 64 << 10;

/// The maximum size of a value that is escaped inline. Longer values are escaped lazily, in separate chunks.
const VALUE_BYTES_MAX: usize = PIECE_BYTES / 2;

/// The number of `Step::Skipped` steps after which a listing moves to the thread for long responses, so that it does not
/// block other requests.
const SKIPS_MAX: usize = 4;

/// A JSON response body whose long values are escaped only as it is sent.
#[derive(Clone)]
pub(crate) struct Document {
    /// The finished parts of the document, which are sent before `text`.
    parts: VecDeque<Part>,
    text: BytesMut,
    form: ValueForm,
}

/// The encoding of values that are not UTF-8.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueForm {
    /// Text with U+FFFD for each invalid byte, as in etcd.
    Lossy,
    /// Base64. Text with U+FFFD is encoded too, so that a client can recognize a lossy response.
    Exact,
}

impl ValueForm {
    /// Returns the form that a request asks for.
    pub(crate) fn from_request<B>(request: &Request<B>) -> Self {
        if super::params::has_pair(request.uri().query(), EXACT_PARAMETER) {
            Self::Exact
        } else {
            Self::Lossy
        }
    }
}

/// The format options for the response to a write.
#[derive(Clone, Copy)]
pub(crate) struct WriteForm {
    pub(crate) values: ValueForm,
    /// Whether the request has `noValueOnSuccess`.
    pub(crate) omits_nodes: bool,
}

#[derive(Clone)]
enum Part {
    Text(Bytes),
    /// The rest of a long value, not escaped yet.
    Value(Bytes),
    /// The rest of a value, not encoded as Base64 yet.
    Binary(Bytes),
}

/// A directory listing that is encoded incrementally.
struct Listing {
    document: Document,
    nodes: Walk,
    clock: Clock,
}

impl Clock {
    /// Returns the wall-clock time of a deadline.
    fn wall(&self, deadline: ClusterTime) -> Timestamp {
        let nanos = i128::from(self.zero.as_nanos()) + i128::from(deadline.as_nanos());
        // Saturate, because a distant deadline may exceed the range of `Timestamp`.
        Timestamp::from_nanosecond(nanos).unwrap_or(Timestamp::MAX)
    }
}

/// Encodes the response body for a read of a key or directory.
pub(crate) fn listing(found: FoundNode, recursive: bool, form: ValueForm, clock: Clock) -> Body {
    let start = b"{\"action\":\"get\",\"node\":";
    if !found.is_directory() {
        let node = found.view(clock.now);
        let mut document = Document::new(start, length(&node));
        document.form = form;
        document.node(&node, &clock);
        document.text.put_u8(b'}');
        return document.into_body(false);
    }

    let mut listing = Listing {
        document: Document {
            form,
            ..Document::new(start, 0)
        },
        nodes: found.walk(recursive, clock.now),
        clock,
    };
    let is_complete = listing.fill(SKIPS_MAX);
    if is_complete && listing.document.parts.is_empty() {
        return Body::whole(listing.document.text);
    }
    Body::long(None, move || listing.next_piece())
}

/// Encodes an event as JSON, without a trailing newline.
pub(crate) fn event(event: &Event, form: ValueForm, clock: &Clock) -> Document {
    let before = event.prev_node.as_deref().map_or(0, length);
    let mut out = Document::new(b"", length(&event.node) + before);
    out.form = form;
    out.event(event, clock);
    out
}

/// Encodes the response to a write. As in etcd 2.3, that to a removal has its nodes in any case.
pub(crate) fn written(written: &Event, form: WriteForm, clock: &Clock) -> Document {
    let is_removal = matches!(written.action, Action::Delete | Action::CompareAndDelete);
    if !form.omits_nodes || is_removal {
        return event(written, form.values, clock);
    }

    let text = format!(r#"{{"action":"{}"}}"#, action(written.action));
    Document::shared(Bytes::from(text))
}

/// A cache of the most recently encoded event, so that all watchers of an event share one JSON body.
#[derive(Default)]
pub(crate) struct LastEvent(Mutex<Option<(Arc<Event>, WallTime, Bytes)>>);

impl LastEvent {
    /// Returns an event's JSON, without a trailing newline. An event with a long value is not cached, but streamed to each
    /// watcher separately. The exact form is not cached either.
    pub(crate) fn document(&self, event: &Arc<Event>, form: ValueForm, clock: &Clock) -> Document {
        if form == ValueForm::Exact {
            return self::event(event, form, clock);
        }

        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((known, zero, text)) = &*last
            && Arc::ptr_eq(known, event)
            && *zero == clock.zero
        {
            return Document::shared(text.clone());
        }

        let document = self::event(event, form, clock);
        if !document.parts.is_empty() {
            return document;
        }

        let text = document.text.freeze();
        *last = Some((event.clone(), clock.zero, text.clone()));
        Document::shared(text)
    }
}

/// Encodes the results of a transaction as JSON.
pub(crate) fn transaction(result: &TransactionResult, form: ValueForm, clock: &Clock) -> Document {
    let start: &[u8] = if result.succeeded {
        b"{\"succeeded\":true,\"results\":["
    } else {
        b"{\"succeeded\":false,\"results\":["
    };

    let mut out = Document::new(start, 0);
    out.form = form;
    for (number, event) in result.results.iter().enumerate() {
        if number > 0 {
            out.text.put_u8(b',');
        }
        out.event(event, clock);
    }
    out.text.extend_from_slice(b"]}");
    out
}

impl Listing {
    /// Encodes nodes until a chunk is ready, or the walk has skipped more than `skips_max` times. Returns whether the listing
    /// is complete.
    fn fill(&mut self, skips_max: usize) -> bool {
        let mut skips = 0;
        while self.document.text.len() < PIECE_BYTES && self.document.parts.is_empty() {
            match self.nodes.next() {
                Some(Step::Begin { node, place }) => {
                    self.document.begin(&node, place, &self.clock);
                }
                Some(Step::End {
                    has_nodes,
                    modified,
                    created,
                }) => {
                    self.document.end(has_nodes, modified, created);
                    if self.nodes.has_ended() {
                        self.document.text.put_u8(b'}');
                        return true;
                    }
                }
                Some(Step::Skipped) if skips == skips_max => return false,
                Some(Step::Skipped) => skips += 1,
                None => return true,
            }
        }
        false
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        if self.document.parts.is_empty() {
            self.fill(usize::MAX);
        }
        self.document.next_piece()
    }
}

impl Document {
    /// Creates a document that begins with `start`, and reserves space for `values` bytes of node values.
    fn new(start: &[u8], values: usize) -> Self {
        let mut text = BytesMut::with_capacity(256 + values);
        text.extend_from_slice(start);
        Self {
            parts: VecDeque::new(),
            text,
            form: ValueForm::Lossy,
        }
    }

    /// Wraps a shared JSON body.
    fn shared(text: Bytes) -> Self {
        Self {
            parts: VecDeque::from([Part::Text(text)]),
            text: BytesMut::new(),
            form: ValueForm::Lossy,
        }
    }

    /// Converts the document to a response body. A streamed body gets a content length only if `has_length` is set, because
    /// computing it takes a second pass.
    pub(crate) fn into_body(mut self, has_length: bool) -> Body {
        if self.parts.is_empty() {
            return Body::whole(self.text);
        }

        let length = has_length.then(|| {
            let mut copy = self.clone();
            let pieces = std::iter::from_fn(|| copy.next_piece());
            pieces.map(|piece| piece.len() as u64).sum()
        });
        Body::long(length, move || self.next_piece())
    }

    /// Returns the next chunk of JSON, or `None` at the end of the document.
    pub(crate) fn next_piece(&mut self) -> Option<Bytes> {
        match self.parts.pop_front() {
            Some(Part::Text(text)) => Some(text),
            Some(Part::Value(mut value)) => {
                let piece = value.split_to(find_cut(&value, PIECE_BYTES));
                if !value.is_empty() {
                    self.parts.push_front(Part::Value(value));
                }

                let mut out = BytesMut::with_capacity(piece.len() + piece.len() / 8);
                json::string_part(&mut out, &piece);
                Some(out.freeze())
            }
            Some(Part::Binary(mut value)) => {
                // Cut at a multiple of three bytes, so that only the last piece has padding.
                let piece = value.split_to(value.len().min(PIECE_BYTES / 4 * 3));
                if !value.is_empty() {
                    self.parts.push_front(Part::Binary(value));
                }
                Some(Bytes::from(STANDARD.encode(piece)))
            }
            None if self.text.is_empty() => None,
            None => Some(self.text.split().freeze()),
        }
    }

    /// Appends an event as a JSON object with its action, node and previous node.
    fn event(&mut self, event: &Event, clock: &Clock) {
        self.text.extend_from_slice(b"{\"action\":\"");
        self.text.extend_from_slice(action(event.action).as_bytes());
        self.text.extend_from_slice(b"\",\"node\":");
        self.node(&event.node, clock);
        if let Some(prev_node) = &event.prev_node {
            self.text.extend_from_slice(b",\"prevNode\":");
            self.node(prev_node, clock);
        }
        self.text.put_u8(b'}');
    }

    /// Appends a complete node object, without its children.
    fn node(&mut self, node: &NodeView, clock: &Clock) {
        self.head(node, clock);
        self.end(false, node.modified, node.created);
    }

    /// Opens a node's object in a listing, and appends the fields that precede its children.
    fn begin(&mut self, node: &NodeView, place: Place, clock: &Clock) {
        match place {
            Place::Top => {}
            Place::First => self.text.extend_from_slice(b",\"nodes\":["),
            Place::Later => self.text.put_u8(b','),
        }
        self.head(node, clock);
    }

    fn head(&mut self, node: &NodeView, clock: &Clock) {
        self.text.extend_from_slice(b"{\"key\":");
        json::string(&mut self.text, node.path.text().as_bytes());
        if let Some(value) = &node.value {
            self.value(value);
        }

        let out = &mut self.text;
        if node.directory {
            out.extend_from_slice(b",\"dir\":true");
        }
        if let Some(deadline) = node.deadline {
            out.extend_from_slice(b",\"expiration\":");
            time(out, clock.wall(deadline));
        }
        if node.ttl < 0 {
            out.extend_from_slice(b",\"ttl\":-");
            json::integer(out, node.ttl.unsigned_abs());
        } else {
            count(out, b",\"ttl\":", node.ttl.unsigned_abs());
        }
    }

    fn value(&mut self, value: &Value) {
        let is_plain = |text: &str| !text.contains(char::REPLACEMENT_CHARACTER);
        if self.form == ValueForm::Exact && !str::from_utf8(value).is_ok_and(is_plain) {
            self.text.extend_from_slice(b",\"valueBase64\":");
            return self.defer(Part::Binary(Bytes::from_owner(value.clone())));
        }

        self.text.extend_from_slice(b",\"value\":");
        if value.len() <= VALUE_BYTES_MAX {
            return json::string(&mut self.text, value);
        }
        self.defer(Part::Value(Bytes::from_owner(value.clone())));
    }

    /// Appends a string that is encoded only as it is sent.
    fn defer(&mut self, part: Part) {
        self.text.put_u8(b'"');
        self.parts.push_back(Part::Text(self.text.split().freeze()));
        self.parts.push_back(part);
        self.text.put_u8(b'"');
    }

    /// Closes a node's list of children if it has one, appends its indexes, and closes its object.
    fn end(&mut self, has_nodes: bool, modified: u64, created: u64) {
        if has_nodes {
            self.text.put_u8(b']');
        }
        count(&mut self.text, b",\"modifiedIndex\":", modified);
        count(&mut self.text, b",\"createdIndex\":", created);
        self.text.put_u8(b'}');
    }
}

/// Returns the buffer space to reserve for a node's value: its length, or 0 if it is streamed separately.
fn length(node: &NodeView) -> usize {
    let length = node.value.as_ref().map_or(0, |value| value.len());
    if length > VALUE_BYTES_MAX { 0 } else { length }
}

/// Returns an offset of at most `length` at which `value` can be split without cutting a UTF-8 character.
fn find_cut(value: &[u8], length: usize) -> usize {
    // Step back over up to three continuation bytes (0b10xxxxxx), because a UTF-8 character has at most four bytes.
    let continues = |at: &usize| value.get(*at).is_some_and(|byte| byte & 0xc0 == 0x80);
    let length = length.min(value.len());
    let mut cuts = (length.saturating_sub(3)..=length).rev();
    cuts.find(|at| !continues(at)).unwrap_or(length)
}

/// Appends a quoted RFC 3339 timestamp in UTC, without trailing zeros in the fraction.
fn time(out: &mut BytesMut, time: Timestamp) {
    out.put_u8(b'"');
    out.extend_from_slice(time.to_string().as_bytes());
    out.put_u8(b'"');
}

/// Appends the field prefix `name` and `number`, or nothing if the number is zero.
fn count(out: &mut BytesMut, name: &[u8], number: u64) {
    if number != 0 {
        out.extend_from_slice(name);
        json::integer(out, number);
    }
}

fn action(action: Action) -> &'static str {
    match action {
        Action::Get => "get",
        Action::Set => "set",
        Action::Create => "create",
        Action::Update => "update",
        Action::Delete => "delete",
        Action::CompareAndSwap => "compareAndSwap",
        Action::CompareAndDelete => "compareAndDelete",
        Action::Expire => "expire",
    }
}

#[cfg(test)]
#[path = "nodes_tests.rs"]
mod tests;
