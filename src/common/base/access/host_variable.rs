//! `${host}` in the paths and ranges of a role, which stands for the name of an enrolled host.
//!
//! Roles keep the text. It is matched piece by piece, so that no request builds a copy with its caller's name.

use bytes::Bytes;

/// The variable.
pub const HOST: &str = "${host}";

/// The reason for refusing a pattern that would give a host the keys of another.
pub const AMBIGUOUS: &str = "${host} must be in one key, or in a prefix with a / after it, such as /web/${host}/*: otherwise w1 would get the keys of w10";

/// Returns whether a text has the variable.
pub(crate) fn is_in(text: &[u8]) -> bool {
    split(text).is_some()
}

/// Returns whether a key or a prefix has the variable, and matches other keys for each name.
pub(super) fn is_template(text: &[u8], is_prefix: bool) -> bool {
    let Some((_, mut tail)) = split(text) else {
        return false;
    };
    while let Some((_, after)) = split(tail) {
        tail = after;
    }
    let can_be_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(byte);
    !is_prefix || !tail.iter().all(can_be_in_name)
}

/// Returns the rest of `key`, if it begins with what `template` is for this host.
pub(super) fn strip<'a>(mut template: &[u8], host: &str, mut key: &'a [u8]) -> Option<&'a [u8]> {
    while let Some((before, after)) = split(template) {
        key = key.strip_prefix(before)?.strip_prefix(host.as_bytes())?;
        template = after;
    }
    key.strip_prefix(template)
}

/// Returns what `template` is for this host.
pub(super) fn expand(mut template: &[u8], host: &str) -> Bytes {
    let mut parts = Vec::new();
    while let Some((before, after)) = split(template) {
        parts.extend([before, host.as_bytes()]);
        template = after;
    }
    parts.push(template);
    parts.concat().into()
}

/// Returns the texts before and after the first variable.
fn split(text: &[u8]) -> Option<(&[u8], &[u8])> {
    // Most patterns have none, and this search is the faster one.
    if !text.contains(&b'$') {
        return None;
    }
    let at = (text.windows(HOST.len())).position(|part| part == HOST.as_bytes())?;
    Some((&text[..at], &text[at + HOST.len()..]))
}
