//! Parsers for the values in a hook file, one per type. On failure, each parser describes what it expected.

use std::time::Duration;

use serde_yaml::Number;

use oxetcd_base::api::Api;
use oxetcd_base::util::redact::excerpt;
use oxetcd_base::yaml::node::{Node, Value};
use oxetcd_base::yaml::report::quoted;
use oxetcd_template::watched::tree::{clean, is_within};

use super::keys::WAIT_KEYS;
use crate::schema::wait::Wait;

/// The longest timeout or debounce time: a day.
const LIMIT_MAX: Duration = Duration::from_secs(24 * 3600);

/// The factor by which `wait.min` is multiplied to derive a default for `wait.max`.
const WAIT_MAX_FACTOR: u32 = 10;

/// The maximum number of keys that a hook's `key` setting may list. Each needs its own watch.
pub const KEYS_MAX: usize = 16;

/// A validation error for the value of a setting in a hook file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Expected {
    pub(super) what: &'static str,
    pub(super) found: String,
    pub(super) line: usize,
    /// The nested key that has the error, if the value is a mapping.
    pub(super) below: Option<String>,
}

impl Expected {
    pub(super) fn at(node: &Node, what: &'static str, found: &str) -> Self {
        Self {
            what,
            found: found.to_owned(),
            line: node.position.line,
            below: None,
        }
    }

    /// Creates an error about the nested setting `key`, reported at the line of `node`.
    pub(super) fn inside(key: &str, node: &Node, what: &'static str, found: &str) -> Self {
        Self {
            below: Some(key.to_owned()),
            ..Self::at(node, what, found)
        }
    }

    /// Reports the key `name`, which does not belong in its mapping.
    pub(super) fn stray_key(name: &str, node: &Node, what: &'static str) -> Self {
        Self::inside(name, node, what, &format!("the key `{name}`"))
    }
}

/// A function that parses and validates a YAML node as a `T`.
pub(super) type Reader<T> = fn(&Node) -> Result<T, Expected>;

pub(super) fn expected<T>(what: &'static str, found: &Node) -> Result<T, Expected> {
    Err(Expected::at(found, what, &describe(found)))
}

/// Unwraps `value`. If it is `None`, returns an error saying that `what` was expected at `node`.
pub(super) fn require<T>(value: Option<T>, what: &'static str, node: &Node) -> Result<T, Expected> {
    value.map_or_else(|| expected(what, node), Ok)
}

/// Describes a YAML value for the "found" part of an error message.
pub(super) fn describe(node: &Node) -> String {
    match &node.value {
        Value::Null => String::from("nothing"),
        Value::Scalar { text, .. } if as_str(node).is_none() => excerpt(text),
        Value::Scalar { text, .. } => format!("the string {}", quoted(text)),
        Value::Bytes(_) => String::from("binary data"),
        Value::Invalid(reason) => format!("that {reason}"),
        Value::List(_) => String::from("a list"),
        Value::Map(_) => String::from("a mapping"),
    }
}

/// Formats a YAML mapping key for an error message.
pub(super) fn name_of(key: &Node) -> String {
    key.scalar().map_or_else(|| describe(key), excerpt)
}

// Follow YAML 1.2 for unquoted scalars, so that `yes` and `0644` are strings.
pub(super) fn as_bool(node: &Node) -> Option<bool> {
    match node.plain()? {
        "true" | "True" | "TRUE" => Some(true),
        "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

fn as_number(node: &Node) -> Option<Number> {
    node.plain()?.parse().ok()
}

pub(super) fn as_integer<T: TryFrom<u64>>(node: &Node) -> Option<T> {
    as_number(node)?.as_u64()?.try_into().ok()
}

/// Reads a number even in quotes, which programs that generate YAML put around every variable.
fn as_quantity(node: &Node) -> Option<Number> {
    node.scalar()?.parse().ok()
}

/// Reads a whole number even in quotes.
pub(super) fn as_count<T: TryFrom<u64>>(node: &Node) -> Option<T> {
    as_quantity(node)?.as_u64()?.try_into().ok()
}

pub(super) fn as_str(node: &Node) -> Option<&str> {
    let is_string = as_bool(node).is_none() && as_number(node).is_none();
    node.scalar().filter(|_| is_string)
}

pub(super) fn as_name(node: &Node) -> Option<&str> {
    as_str(node).filter(|name| !name.is_empty() && !name.contains('\0'))
}

/// Returns the source text of a string or an integer. Returns `None` for other types, and for text
/// with a NUL.
fn as_word(node: &Node) -> Option<String> {
    let is_other = as_bool(node).is_some() || as_number(node).is_some_and(|n| n.is_f64());
    let text = node
        .scalar()
        .filter(|text| !is_other && !text.contains('\0'));
    text.map(String::from)
}

/// Reads a duration with a unit, or a bare number. `per_second` sets the unit of a bare number: 1
/// for seconds, or 1000 for milliseconds.
fn as_duration(node: &Node, per_second: f64) -> Option<Duration> {
    let length = match as_quantity(node) {
        Some(number) => Duration::try_from_secs_f64(number.as_f64()? / per_second).ok(),
        None => oxetcd_base::util::duration::parse(as_str(node)?).ok(),
    };
    length.filter(|length| *length <= LIMIT_MAX)
}

/// Returns the items of a list, or any other node as the only item.
pub fn list_values(node: &Node) -> &[Node] {
    if let Value::List(items) = &node.value {
        return items;
    }
    std::slice::from_ref(node)
}

/// Returns the items of a list. Any other node is an error, which says that `what` was expected.
pub(super) fn list<'n>(node: &'n Node, what: &'static str) -> Result<&'n [Node], Expected> {
    let Value::List(items) = &node.value else {
        return expected(what, node);
    };
    Ok(items)
}

/// Parses the `key` setting, which is a single key or a list of keys.
pub(super) fn keys(
    node: &Node,
    read: Reader<String>,
    is_by_state: bool,
) -> Result<Vec<String>, Expected> {
    let items = list_values(node);
    if items.len() > 1 && !is_by_state {
        return expected(
            "one key, since a list needs `templates` or `once: true`",
            node,
        );
    }
    if !(1..=KEYS_MAX).contains(&items.len()) {
        return expected("from 1 to 16 keys", node);
    }

    let mut keys: Vec<String> = Vec::new();
    for item in items {
        let key = read(item)?;
        let path = clean(&key);
        if keys
            .iter()
            .map(|other| clean(other))
            .any(|other| is_within(&path, &other) || is_within(&other, &path))
        {
            return expected("keys of which none is at or below another", item);
        }
        keys.push(key);
    }

    // Sort the keys, so that their order does not change the hook's digest. Keep the first key in
    // place, because it names the rollout.
    keys[1..].sort();
    Ok(keys)
}

pub(super) fn key(node: &Node) -> Result<String, Expected> {
    let key = as_name(node).and_then(|key| Api::V2.to_key(key));
    require(key, "a key such as /services", node)
}

pub(super) fn v3_key(node: &Node) -> Result<String, Expected> {
    let key = as_name(node).and_then(|key| Api::V3.to_key(key));
    require(
        key,
        "a key such as /services, without //, . or .. in it",
        node,
    )
}

/// Parses the v3 key of a non-recursive hook. Rejects a trailing slash, which would denote a prefix.
pub(super) fn single_v3_key(node: &Node) -> Result<String, Expected> {
    const WHAT: &str = "a key without / at its end, or `recursive: true` for the keys below it";
    if as_name(node).is_some_and(|key| Api::V3.is_prefix(key)) {
        return expected(WHAT, node);
    }
    v3_key(node)
}

pub(super) fn api(node: &Node) -> Result<Api, Expected> {
    require(as_str(node).and_then(Api::from_name), "v2 or v3", node)
}

pub(super) fn command(node: &Node) -> Result<Vec<String>, Expected> {
    const WHAT: &str = "a shell command line, or a list of a command and its arguments";
    const WORD: &str = "only strings in the list (put numbers, true and false in quotes)";
    let Value::List(items) = &node.value else {
        let line = as_str(node).filter(|line| !line.trim().is_empty());
        return Ok(["/bin/sh", "-c", require(line, WHAT, node)?]
            .map(String::from)
            .to_vec());
    };

    let words = items.iter().map(|item| require(as_word(item), WORD, item));
    let words = words.collect::<Result<Vec<_>, _>>()?;
    let has_program = words.first().is_some_and(|word| !word.is_empty());
    require(has_program.then_some(words), WHAT, node)
}

pub(super) fn user(node: &Node) -> Result<String, Expected> {
    require(as_name(node).map(String::from), "a user name", node)
}

pub(super) fn boolean(node: &Node) -> Result<bool, Expected> {
    require(as_bool(node), "true or false", node)
}

pub(super) fn environment(node: &Node) -> Result<Vec<(String, String)>, Expected> {
    let Value::Map(pairs) = &node.value else {
        return expected("a mapping of variable names to values", node);
    };

    let pairs = pairs.iter().map(|(key, value)| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let name = as_name(key).filter(|name| name.bytes().all(is_allowed));
        let name = require(name, "variable names of letters, digits and _", key)?;
        if name.starts_with("ETCD_WATCH_") || name.starts_with("ETCD_HOOK_") {
            let what = "a name that does not begin with ETCD_WATCH_ or ETCD_HOOK_ (reserved)";
            return Err(Expected::inside(name, key, what, name));
        }

        let is_secret = oxetcd_base::util::redact::is_secret_name(name);
        let found = if is_secret {
            String::from("another type")
        } else {
            describe(value)
        };
        let refused = || Expected::inside(name, key, "a string (put it in quotes)", &found);
        Ok((name.to_owned(), as_word(value).ok_or_else(refused)?))
    });
    pairs.collect()
}

pub(super) fn seconds(node: &Node) -> Result<Duration, Expected> {
    let limit = as_duration(node, 1.0).filter(|limit| !limit.is_zero());
    require(
        limit,
        "a number of seconds or a duration such as 5m, above 0 and at most 24h",
        node,
    )
}

pub(super) fn milliseconds(node: &Node) -> Result<Duration, Expected> {
    let limit = as_duration(node, 1000.0);
    require(
        limit,
        "a number of milliseconds or a duration such as 2s, at most 24h",
        node,
    )
}

pub(super) fn count(node: &Node) -> Result<u32, Expected> {
    require(as_count(node), "a number of retries, 0 or more", node)
}

pub(super) fn concurrency(node: &Node) -> Result<u16, Expected> {
    let count = as_count::<u16>(node).filter(|count| *count > 0);
    require(count, "a number of commands, from 1 to 65535", node)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnFailure {
    Continue,
    Stop,
    Rollback,
}

pub(super) fn on_failure(node: &Node) -> Result<OnFailure, Expected> {
    match as_str(node) {
        Some("continue") => Ok(OnFailure::Continue),
        Some("stop") => Ok(OnFailure::Stop),
        Some("rollback") => Ok(OnFailure::Rollback),
        _ => expected("rollback, stop or continue", node),
    }
}

/// Parses the `wait` setting: the debounce time (`min`) and the maximum delay (`max`).
pub(super) fn wait(node: &Node) -> Result<Wait, Expected> {
    const WHAT: &str = "{min: SECONDS, max: SECONDS}, with max at least min";
    let known: Vec<_> = WAIT_KEYS.iter().map(|(name, _)| *name).collect();
    if node.pairs().is_empty() || node.other_keys(&known).next().is_some() {
        return expected(WHAT, node);
    }

    let read = |name: &str| node.get(name).map(duration).transpose();
    let min = read("min")?;
    let max = read("max")?;

    let default = Wait::default();
    let min = min.unwrap_or_else(|| default.min.min(max.unwrap_or(default.min)));
    let max = max.unwrap_or_else(|| default.max.max(min.saturating_mul(WAIT_MAX_FACTOR)));
    require((min <= max).then_some(Wait { min, max }), WHAT, node)
}

pub(super) fn hold_without_verify(node: &Node) -> Result<Duration, Expected> {
    let hold = Some(duration(node)?).filter(Duration::is_zero);
    require(
        hold,
        "0, since the hook has no `verify` that could keep passing",
        node,
    )
}

/// Reads a number of seconds, or a duration with a unit such as `500ms`.
pub(super) fn duration(node: &Node) -> Result<Duration, Expected> {
    const WHAT: &str = "a number of seconds or a duration such as 500ms, at most 24h";
    require(as_duration(node, 1.0), WHAT, node)
}
