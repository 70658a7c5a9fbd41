//! The Jinja filters and tests that templates can use. This module does no I/O.
//!
//! MiniJinja's filters silently treat an undefined value as empty, and print booleans as `True` and
//! `False`. This module prevents both with wrappers that check the input first.
//!
//! The wrappers have their own names, so the `source` module rewrites templates to call them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use minijinja::formatting::FormatStyle;
use minijinja::value::{Kwargs, Rest, Value, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, State};

use super::defects::format::check_result;
use super::defects::{LOOP_LAST, read_loop_last};
use super::text::{
    as_text, check_complete, check_defined, check_size, find_control, invalid, is_printable,
    keywords,
};
use super::{ansible, quote, trace};

pub(crate) use super::text::{CHECKED, OPERAND};

/// The name of an internal template function that returns its argument, but fails if the argument
/// is undefined. A slice such as `x[1:]` is rewritten to `__defined(x)[1:]`.
pub(crate) const DEFINED: &str = "__defined";

/// The name of an internal template function that works around a MiniJinja bug: a loop's `else`
/// block runs if the loop hits `break` on its first item.
///
/// The function stores its argument in a flag, and returns the flag's previous value. Templates are
/// rewritten to set the flag before such a `break`, and to skip the `else` block if the flag is
/// set.
pub(crate) const BROKE: &str = "__broke";

/// The filters that use their input as text. The input passes through [`as_text`] first.
#[rustfmt::skip]
const OF_TEXT: &[&str] = &[
    "b64decode", "b64encode", "basename", "capitalize", "center", "dirname", "e", "escape", "forceescape", "format",
    "indent", "lines", "lower", "quote_haproxy", "quote_haproxy_format", "quote_nginx", "replace", "safe", "split",
    "string", "striptags", "title", "trim", "truncate", "upper", "urlencode", "wordcount", "wordwrap", "quote", "regex_replace",
];

/// The filters that read every item of their input, and therefore fail if any item is undefined.
#[rustfmt::skip]
const OF_ITEMS: &[&str] = &["join", "max", "min", "pprint", "sum", "to_json", "to_nice_json", "to_nice_yaml", "to_yaml", "tojson"];

/// The filters that reject an undefined input, but accept undefined items inside the input. A
/// template can therefore remove undefined items with `select`.
///
/// The `default` filter is not listed, because its purpose is to accept an undefined input.
#[rustfmt::skip]
const OF_VALUE: &[&str] = &[
    "abs", "attr", "batch", "bool", "chain", "count", "dictsort", "filesizeformat", "first", "float", "groupby", "int",
    "items", "last", "length", "list", "map", "pluralize", "reject", "rejectattr", "reverse", "round", "select",
    "selectattr", "slice", "sort", "unique", "values", "zip",
];

fn checked_names() -> impl Iterator<Item = &'static str> {
    [OF_TEXT, OF_ITEMS, OF_VALUE].into_iter().flatten().copied()
}

/// Returns whether the filter `name` has a wrapper that validates its arguments.
pub(crate) fn is_checked(name: &str) -> bool {
    checked_names().any(|known| known == name)
}

/// Registers the filters, tests and methods that templates can use. A lenient template keeps MiniJinja's
/// formats where they differ from Python's.
pub(crate) fn add(engine: &mut Environment<'static>, is_lenient: bool) {
    minijinja_contrib::add_to_environment(engine);
    engine.set_unknown_method_callback(move |state, value, name, arguments| {
        let result = call_method(state, value, name, arguments)?;
        if name == "format" && !is_lenient {
            check_format(FormatStyle::StrFormat, value, arguments, &result)?;
        }
        Ok(result)
    });
    add_conversions(engine);
    add_quoting(engine);
    ansible::add(engine);

    engine.add_filter(OPERAND, as_text);
    engine.add_filter(LOOP_LAST, read_loop_last);
    engine.add_function(DEFINED, |state: &mut State, value: Value| {
        check_text(&value)?;
        check_defined(state, &value).map(|()| value)
    });
    engine.add_function(BROKE, |state: &mut State, value: Value| {
        state.set_temp(BROKE, value)
    });

    for name in checked_names() {
        let wrapper = move |state: &mut State, arguments: Rest<ValueOrKwargs>| {
            let arguments = arguments.into_values();
            let input = arguments.first().cloned();
            let formatted = (name == "format" && !is_lenient).then(|| arguments.clone());
            let result = apply_checked(state, name, arguments)
                .inspect_err(|_| trace::blame(input.as_ref()))?;
            if let Some([template, arguments @ ..]) = formatted.as_deref() {
                check_format(FormatStyle::Printf, template, arguments, &result)?;
            }
            check_text(&result).map(|()| result)
        };
        engine.add_filter(format!("{CHECKED}{name}"), wrapper);
    }
}

fn apply_checked(state: &mut State, name: &str, mut arguments: Vec<Value>) -> Result<Value, Error> {
    for (index, argument) in arguments.iter_mut().enumerate() {
        let is_text = OF_TEXT.contains(&name) && index == 0
            || name == "format"
            || name == "replace" && index < 3;
        if is_text {
            *argument = as_text(state, argument)?;
        } else if argument.is_kwargs() || OF_ITEMS.contains(&name) {
            check_complete(state, argument, 0)?;
        } else {
            check_defined(state, argument)?;
        }
    }
    arguments.iter().try_for_each(check_text)?;

    match (name, arguments.as_mut_slice()) {
        ("join", [input, rest @ ..]) => join(state, input, &keywords(rest, &["d", "attribute"])?),
        ("map", [_, filter, ..]) if filter.as_str().is_some_and(is_checked) => {
            *filter = Value::from(format!("{CHECKED}{filter}"));
            state.apply_filter(name, &arguments)
        }
        ("truncate", [input, rest @ ..]) => {
            let options = keywords(rest, &["length", "killwords", "end", "leeway"])?;
            state.apply_filter(name, &[input.clone(), options.into()])
        }
        ("wordwrap", [input, rest @ ..]) => {
            let options = keywords(
                rest,
                &[
                    "width",
                    "break_long_words",
                    "wrapstring",
                    "break_on_hyphens",
                ],
            )?;
            let has_safe_breaks = is_printable(input) && !options.has("wrapstring");
            let lines = state.apply_filter(name, &[input.to_string().into(), options.into()])?;
            Ok(if has_safe_breaks {
                Value::from_safe_string(lines.to_string())
            } else {
                lines
            })
        }
        ("pprint", [input, ..]) => {
            *input = ansible::sort_keys(input);
            state.apply_filter(name, &arguments)
        }
        ("tojson", [input, ..]) => {
            *input = ansible::sort_keys(input);
            let json = state.apply_filter(name, &arguments)?;
            check_text(&json)?;
            Ok(Value::from_safe_string(quote::escape_for_yaml(
                json.as_str().unwrap_or_default(),
            )))
        }
        _ => state.apply_filter(name, &arguments),
    }
}

fn check_format(
    style: FormatStyle,
    template: &Value,
    arguments: &[Value],
    result: &Value,
) -> Result<(), Error> {
    let [template, result] = [template, result].map(|text| text.as_str().unwrap_or_default());
    check_result(style, template, arguments, result)
}

fn check_text(value: &Value) -> Result<(), Error> {
    check_size(value.as_str().map_or(0, str::len))
}

fn join(state: &mut State, input: &Value, options: &Kwargs) -> Result<Value, Error> {
    let mut items = input.clone();
    if let Some(attribute) = options.get::<Option<Value>>("attribute")? {
        let by = Kwargs::from_iter([("attribute", attribute)]);
        items = state.apply_filter("map", &[items, by.into()])?;
    }

    let separator = options
        .get::<Option<Value>>("d")?
        .unwrap_or_else(|| Value::from(""));
    options.assert_all_used()?;

    let items = as_texts(state, &items)?;
    state.apply_filter("join", &[items, separator])
}

fn as_texts(state: &mut State, list: &Value) -> Result<Value, Error> {
    check_defined(state, list)?;
    list.try_iter()?.map(|item| as_text(state, &item)).collect()
}

/// Emulates a Python method that a Jinja template calls on a value, as in `name.split('.')`.
fn call_method(
    state: &mut State,
    value: &Value,
    name: &str,
    arguments: &[Value],
) -> Result<Value, Error> {
    check_defined(state, value)?;
    let arguments = arguments.iter().map(|argument| match name {
        "join" => as_texts(state, argument),
        "format" => as_text(state, argument),
        _ => check_complete(state, argument, 0).map(|()| argument.clone()),
    });
    let arguments = arguments.collect::<Result<Vec<_>, _>>()?;

    check_text(value)?;
    if matches!(name, "ljust" | "rjust") {
        return ansible::call_method(state, value, name, &arguments);
    }
    minijinja_contrib::pycompat::unknown_method_callback(state, value, name, &arguments)
}

fn add_conversions(engine: &mut Environment<'static>) {
    engine.add_filter("basename", |path: &str| {
        String::from(
            path.trim_end_matches('/')
                .rsplit('/')
                .next()
                .unwrap_or_default(),
        )
    });
    engine.add_filter("dirname", |path: &str| {
        match path.trim_end_matches('/').rsplit_once('/') {
            Some(("", _)) => String::from("/"),
            Some((directory, _)) => String::from(directory),
            None => String::from("."),
        }
    });
    engine.add_filter("values", |value: &Value| {
        if value.kind() != ValueKind::Map {
            return Ok(value.clone());
        }
        let keys = value.try_iter()?;
        let values = keys.map(|key| value.get_item(&key));
        values.collect::<Result<Vec<_>, Error>>().map(Value::from)
    });

    engine.add_filter("b64encode", |text: &str| {
        trace::check_intact(text).map(|text| STANDARD.encode(text))
    });
    engine.add_filter("b64decode", |text: &str| {
        let bytes = STANDARD
            .decode(text)
            .map_err(|_| invalid("a value is not valid Base64"))?;
        String::from_utf8(bytes).map_err(invalid)
    });

    engine.add_filter("wordcount", |text: String| {
        let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        words.filter(|word| !word.is_empty()).count()
    });
    engine.add_filter(
        "center",
        |text: String, width: Option<u16>, options: Kwargs| {
            let width = usize::from(width.or(options.get("width")?).unwrap_or(80));
            options.assert_all_used()?;
            let margin = width.saturating_sub(text.chars().count());
            // If the padding cannot be split evenly, match Python: the extra space goes on the left
            // if `width` is odd, and on the right if it is even.
            let left = margin / 2 + (margin & width & 1);
            Ok::<_, Error>(format!(
                "{}{text}{}",
                " ".repeat(left),
                " ".repeat(margin - left)
            ))
        },
    );
}

fn add_quoting(engine: &mut Environment<'static>) {
    let by = |quote: fn(&str) -> Result<String, quote::NotQuotable>| {
        move |value: &Value| {
            quote(&value.to_string())
                .map(Value::from_safe_string)
                .map_err(invalid)
        }
    };
    engine.add_filter("quote_nginx", by(quote::quote_nginx));
    engine.add_filter("quote_haproxy", by(quote::quote_haproxy));
    engine.add_filter("quote_haproxy_format", by(quote::quote_haproxy_format));
    for name in ["e", "escape", "forceescape"] {
        engine.add_filter(name, escape);
    }

    let is = |check: fn(&str) -> bool| move |value: &Value| value.as_str().is_some_and(check);
    engine.add_test("address", is(quote::is_address));
    engine.add_test("host", is(quote::is_host));
    engine.add_test("ip", is(quote::is_ip));
    engine.add_test("name", is(quote::is_name));
}

/// Escapes a value for HTML, even if it is marked with `| safe`. In hook templates, `safe` only
/// means that the value may contain line breaks.
fn escape(value: &Value) -> Value {
    let text = quote::escape_html(&value.to_string());
    if value.is_safe() || find_control(&text).is_none() {
        Value::from_safe_string(text)
    } else {
        Value::from(text)
    }
}
