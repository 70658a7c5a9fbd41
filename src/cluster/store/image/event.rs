//! Encodes and decodes v2 events for snapshots.

use super::super::{Action, ClusterTime, Event, NodeView, Path};
use crate::encoding::binary::{Malformed, Reader, put_bytes, put_length, put_number, put_path};

/// Appends an event: its action, its key, the new and previous node, and any removed descendants.
pub(super) fn put_event(out: &mut Vec<u8>, event: &Event) {
    out.push(match event.action {
        Action::Get => 0,
        Action::Set => 1,
        Action::Create => 2,
        Action::Update => 3,
        Action::Delete => 4,
        Action::CompareAndSwap => 5,
        Action::CompareAndDelete => 6,
        Action::Expire => 7,
    });
    put_path(out, &event.node.path);
    put_view(out, &event.node);
    out.push(u8::from(event.prev_node.is_some()));
    if let Some(prev_node) = &event.prev_node {
        put_view(out, prev_node);
    }
    put_length(out, event.removed.len());
    for path in &event.removed {
        put_path(out, path);
    }
}

/// Appends a node without its path. An event's `node` and `prev_node` have the same path, so
/// `put_event` writes it only once.
fn put_view(out: &mut Vec<u8>, view: &NodeView) {
    put_content(out, view.value.as_deref(), view.deadline);
    out.push(u8::from(view.directory));
    put_number(out, view.ttl.cast_unsigned());
    put_number(out, view.created);
    put_number(out, view.modified);
}

/// Appends a node's optional value and deadline, after a byte of flags that tells which are
/// present.
pub(super) fn put_content(out: &mut Vec<u8>, value: Option<&[u8]>, deadline: Option<ClusterTime>) {
    out.push(u8::from(value.is_some()) | u8::from(deadline.is_some()) << 1);
    if let Some(value) = value {
        put_bytes(out, value);
    }
    if let Some(deadline) = deadline {
        put_number(out, deadline.as_nanos());
    }
}

/// Decodes an event written by `put_event`.
pub(super) fn event(reader: &mut Reader<'_>) -> Result<Event, Malformed> {
    let action = match reader.byte()? {
        0 => Action::Get,
        1 => Action::Set,
        2 => Action::Create,
        3 => Action::Update,
        4 => Action::Delete,
        5 => Action::CompareAndSwap,
        6 => Action::CompareAndDelete,
        7 => Action::Expire,
        _ => return Err(Malformed("unknown kind of event")),
    };
    let path = reader.path()?;
    let node = view(reader, &path)?;
    let prev_node = reader.flag()?.then(|| view(reader, &path)).transpose()?;
    let prev_node = prev_node.map(Box::new);
    let mut removed: Vec<Path> = Vec::new();
    for _ in 0..reader.length()? {
        let key = reader.path()?;
        if !key.is_below(&path) || removed.last().is_some_and(|last| *last >= key) {
            return Err(Malformed("the removed keys of an event are out of order"));
        }
        removed.push(key);
    }
    Ok(Event {
        action,
        node,
        prev_node,
        removed: removed.into(),
    })
}

fn view(reader: &mut Reader<'_>, path: &Path) -> Result<NodeView, Malformed> {
    let (value, deadline) = content(reader)?;
    Ok(NodeView {
        path: path.clone(),
        value: value.map(Into::into),
        deadline,
        directory: reader.flag()?,
        ttl: reader.number()?.cast_signed(),
        created: reader.number()?,
        modified: reader.number()?,
    })
}

type Content<'a> = (Option<&'a [u8]>, Option<ClusterTime>);

/// Decodes the optional value and deadline written by `put_content`.
pub(super) fn content<'a>(reader: &mut Reader<'a>) -> Result<Content<'a>, Malformed> {
    let flags = reader.byte()?;
    if flags > 3 {
        return Err(Malformed("a flag is neither 0 nor 1"));
    }
    let value = (flags & 1 != 0).then(|| reader.bytes()).transpose()?;
    let deadline = (flags & 2 != 0).then(|| reader.number()).transpose()?;
    Ok((value, deadline.map(ClusterTime::from_nanos)))
}
