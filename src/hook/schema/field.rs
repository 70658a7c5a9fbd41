//! The values of a hook's file: one function per type, with the text of what it expects.

use std::time::Duration;

use serde_yaml::Value;

use crate::hook::reconcile::Wait;

/// The longest timeout or debounce time: a day.
const LIMIT_MAX: Duration = Duration::from_secs(24 * 3600);

/// Without `max`, a hook by state waits at most this many quiet periods.
const WAITS_MAX: u32 = 10;

/// Why a value was refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Expected {
    pub(crate) what: &'static str,
    pub(crate) found: String,
    /// The key inside the value that it is about.
    pub(crate) below: Option<String>,
}

pub(crate) fn expected<T>(what: &'static str, found: &Value) -> Result<T, Expected> {
    Err(Expected {
        what,
        found: describe(found),
        below: None,
    })
}

/// The value for a message.
pub(crate) fn describe(value: &Value) -> String {
    match value {
        Value::Null => String::from("nothing"),
        Value::Bool(value) => value.to_string(),
        Value::Number(value) => value.to_string(),
        Value::String(value) => format!("the string {value:?}"),
        Value::Sequence(_) => String::from("a list"),
        Value::Mapping(_) => String::from("a mapping"),
        Value::Tagged(tagged) => format!("the tag {}", tagged.tag),
    }
}

pub(crate) fn key(value: &Value) -> Result<String, Expected> {
    match value.as_str() {
        Some(key) if !key.is_empty() && !key.contains('\0') => {
            Ok(format!("/{}", key.trim_matches('/')))
        }
        _ => expected("a key such as /services", value),
    }
}

pub(crate) fn command(value: &Value) -> Result<Vec<String>, Expected> {
    const WHAT: &str = "a shell command line, or a list of a command and its arguments";
    let words = match value {
        Value::Sequence(words) => {
            if let Some(word) = words.iter().find(|word| text(word).is_none()) {
                return expected(
                    "only strings in the list (put numbers, true and false in quotes)",
                    word,
                );
            }
            words.iter().map(text).collect()
        }
        Value::String(line) if !line.trim().is_empty() => Some(vec![
            String::from("/bin/sh"),
            String::from("-c"),
            line.clone(),
        ]),
        Value::String(_)
        | Value::Null
        | Value::Bool(_)
        | Value::Number(_)
        | Value::Mapping(_)
        | Value::Tagged(_) => None,
    };
    match words {
        Some(words) if words.first().is_some_and(|word: &String| !word.is_empty()) => Ok(words),
        _ => expected(WHAT, value),
    }
}

/// A string, or an integer in decimal.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => (!text.contains('\0')).then(|| text.clone()),
        Value::Number(number) if !number.is_f64() => Some(number.to_string()),
        // Fractions and booleans have several spellings, and the parser has dropped the original one.
        Value::Number(_)
        | Value::Bool(_)
        | Value::Null
        | Value::Sequence(_)
        | Value::Mapping(_)
        | Value::Tagged(_) => None,
    }
}

pub(crate) fn user(value: &Value) -> Result<String, Expected> {
    match value.as_str() {
        Some(name) if !name.is_empty() && !name.contains('\0') => Ok(name.to_owned()),
        _ => expected("a user name", value),
    }
}

pub(crate) fn boolean(value: &Value) -> Result<bool, Expected> {
    value
        .as_bool()
        .map_or_else(|| expected("true or false", value), Ok)
}

pub(crate) fn environment(value: &Value) -> Result<Vec<(String, String)>, Expected> {
    let Value::Mapping(mapping) = value else {
        return expected("a mapping of variable names to values", value);
    };
    let pairs = mapping.iter().map(|(name, value)| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let name = match name.as_str() {
            Some(name) if name.bytes().all(is_allowed) && !name.is_empty() => name,
            _ => return expected("variable names of letters, digits and _", name),
        };
        let below = Some(name.to_owned());
        if name.starts_with("ETCD_WATCH_") || name.starts_with("ETCD_HOOK_") {
            let what = "a name that does not begin with ETCD_WATCH_ or ETCD_HOOK_ (reserved)";
            let found = String::from(name);
            return Err(Expected { what, found, below });
        }
        match text(value) {
            Some(text) => Ok((name.to_owned(), text)),
            None => {
                let what = "a string (put it in quotes)";
                let found = describe(value);
                Err(Expected { what, found, below })
            }
        }
    });
    pairs.collect()
}

pub(crate) fn seconds(value: &Value) -> Result<Duration, Expected> {
    let limit = value
        .as_f64()
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    match limit {
        Some(limit) if !limit.is_zero() && limit <= LIMIT_MAX => Ok(limit),
        _ => expected("a number of seconds above 0, at most 86400", value),
    }
}

pub(crate) fn milliseconds(value: &Value) -> Result<Duration, Expected> {
    let limit = value
        .as_f64()
        .and_then(|milliseconds| Duration::try_from_secs_f64(milliseconds / 1000.0).ok());
    match limit {
        Some(limit) if limit <= LIMIT_MAX => Ok(limit),
        _ => expected("a number of milliseconds, at most 86400000", value),
    }
}

pub(crate) fn count(value: &Value) -> Result<u32, Expected> {
    let count = value.as_u64().and_then(|count| u32::try_from(count).ok());
    count.map_or_else(|| expected("a number of retries, 0 or more", value), Ok)
}

pub(crate) fn concurrency(value: &Value) -> Result<u16, Expected> {
    let count = value.as_u64().and_then(|count| u16::try_from(count).ok());
    match count {
        Some(count) if count > 0 => Ok(count),
        _ => expected("a number of commands, from 1 to 65535", value),
    }
}

pub(crate) fn stops(value: &Value) -> Result<bool, Expected> {
    match value.as_str() {
        Some("stop") => Ok(true),
        Some("continue") => Ok(false),
        _ => expected("stop or continue", value),
    }
}

/// The quiet period and the longest wait: numbers of seconds, or texts such as `500ms`.
pub(crate) fn wait(value: &Value) -> Result<Wait, Expected> {
    const WHAT: &str = "{min: SECONDS, max: SECONDS}, with max at least min";
    let Value::Mapping(mapping) = value else {
        return expected(WHAT, value);
    };
    let known = |name: &Value| matches!(name.as_str(), Some("min" | "max"));
    if mapping.is_empty() || !mapping.keys().all(known) {
        return expected(WHAT, value);
    }
    let read = |name: &str| mapping.get(name).map(duration).transpose();
    let (min, max) = (read("min")?, read("max")?);
    let default = Wait::default();
    let min = min.unwrap_or_else(|| default.min.min(max.unwrap_or(default.min)));
    let max = max.unwrap_or_else(|| default.max.max(min.saturating_mul(WAITS_MAX)));
    if max < min {
        return expected(WHAT, value);
    }
    Ok(Wait { min, max })
}

/// Seconds, or a text with its unit.
fn duration(value: &Value) -> Result<Duration, Expected> {
    let length = match value.as_str() {
        Some(text) => text
            .parse::<jiff::SignedDuration>()
            .ok()
            .and_then(|length| Duration::try_from(length).ok()),
        None => value
            .as_f64()
            .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()),
    };
    match length {
        Some(length) if length <= LIMIT_MAX => Ok(length),
        _ => expected(
            "a number of seconds, at most 86400, or a text such as 500ms",
            value,
        ),
    }
}
