//! Stricter variants of some Ansible filters, for templates without `syntax: ansible`. They are
//! stricter because most values in those templates are raw strings from keys. For example, `bool`
//! fails on a string that it does not recognize.

use minijinja::value::{Rest, Value, ValueOrKwargs};
use minijinja::{Environment, Error, State};

use super::json::{self, Defaults};
use super::strings::quote_for_shell;
use super::{regex, yaml};
use crate::text::{as_text, check_complete, invalid};

/// A template filter. Its parameters are the engine's state, the piped input, and the remaining
/// arguments.
type Filter = fn(&mut State, &Value, &[Value]) -> Result<Value, Error>;

/// Registers `bool`, `quote`, `regex_replace` and the JSON and YAML filters for templates without
/// `syntax: ansible`.
pub(super) fn add(engine: &mut Environment<'static>) {
    engine.add_filter("bool", to_bool);
    engine.add_filter("quote", quote);
    let filters: [(&str, Filter); 5] = [
        ("regex_replace", regex::replace),
        ("to_json", |_, input, rest| {
            json::write_native(input, rest, Defaults::COMPACT)
        }),
        ("to_nice_json", |_, input, rest| {
            json::write_native(input, rest, Defaults::NICE)
        }),
        ("to_yaml", |_, input, rest| {
            yaml::write(input, rest, 2, None)
        }),
        ("to_nice_yaml", |_, input, rest| {
            yaml::write(input, rest, 4, Some(false))
        }),
    ];
    for (name, filter) in filters {
        engine.add_filter(
            name,
            move |state: &mut State, input: Value, rest: Rest<ValueOrKwargs>| {
                // Reject undefined values. Also reject values that are nested too deeply, because
                // the JSON and YAML encoders have no recursion limit of their own.
                check_complete(state, &input, 0)?;
                filter(state, &input, &rest.into_values())
            },
        );
    }
}

fn to_bool(value: &Value) -> Result<bool, Error> {
    match value.as_str().map(str::to_ascii_lowercase).as_deref() {
        None => Ok(value.is_true()),
        Some("true" | "yes" | "on" | "1") => Ok(true),
        Some("false" | "no" | "off" | "0" | "") => Ok(false),
        Some(word) if word.trim() != word => Err(invalid(
            "a value for `bool` has white space around it; write `| trim | bool`",
        )),
        Some(_) => Err(invalid(
            "a value for `bool` is none of true, yes, on, 1, false, no, off and 0",
        )),
    }
}

/// Quotes a value as one shell word.
fn quote(state: &mut State, value: &Value) -> Result<Value, Error> {
    let text = as_text(state, value)?.to_string();
    let quoted = quote_for_shell(&text);
    // Mark the result as `safe` only if the input was `safe` and needed quotes. A `safe` value can
    // print line breaks, which are dangerous in a crontab or a systemd unit even inside quotes.
    let is_safe = value.is_safe() && quoted != text;
    Ok(if is_safe {
        Value::from_safe_string(quoted)
    } else {
        quoted.into()
    })
}
