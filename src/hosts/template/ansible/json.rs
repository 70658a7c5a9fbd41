//! `to_json`, with the layout of Python's `json.dumps`.

use minijinja::Error;
use minijinja::value::{Kwargs, Value, ValueKind};

use super::call::{Call, Table};
use super::mutable::has_written_order;
use super::python::{self, is_collection};
use crate::quote::escape_for_yaml;
use crate::text::{check_complete, check_size, invalid, keywords};

/// The Ansible-compatible filters that replace the default implementations under `syntax: ansible`.
pub(super) const EXACT: Table = &[
    ("to_json", |call| write_exact(call, Defaults::COMPACT)),
    ("to_nice_json", |call| write_exact(call, Defaults::NICE)),
    ("tojson", write_for_html),
];

#[derive(Clone, Copy)]
pub(super) struct Defaults {
    indent: Option<u8>,
    is_sorted: bool,
}

impl Defaults {
    pub(super) const COMPACT: Self = Self {
        indent: None,
        is_sorted: false,
    };
    pub(super) const NICE: Self = Self {
        indent: Some(4),
        is_sorted: true,
    };
    const SORTED: Self = Self {
        indent: None,
        is_sorted: true,
    };
}

struct Writer {
    out: String,
    indent: Option<u8>,
    comma: String,
    colon: String,
    is_ascii: bool,
    is_sorted: bool,
}

/// Implements the `to_json` and `to_nice_json` filters for templates without `syntax: ansible`.
pub(super) fn write_native(
    input: &Value,
    arguments: &[Value],
    defaults: Defaults,
) -> Result<Value, Error> {
    write(input, &keywords(arguments, &["indent"])?, defaults).map(Value::from_safe_string)
}

fn write_exact(call: &mut Call, mut defaults: Defaults) -> Result<Value, Error> {
    check_complete(call.state, call.input, 0)?;
    let [indent, sort_keys, ensure_ascii, separators] =
        call.bind(["indent", "sort_keys", "ensure_ascii", "separators"])?;
    if indent.value.is_some() {
        defaults.indent = None;
    }

    // Ignore the `separators` argument of `to_nice_json`, as Ansible does.
    let separators = if call.name == "to_nice_json" {
        Value::from_iter([",", ": "])
    } else {
        separators.or(())
    };
    let options = Kwargs::from_iter([
        ("indent", indent.or(())),
        ("sort_keys", sort_keys.or(())),
        ("ensure_ascii", ensure_ascii.or(())),
        ("separators", separators),
    ]);
    Ok(call.allow_line_breaks(write(call.input, &options, defaults)?))
}

fn write_for_html(call: &mut Call) -> Result<Value, Error> {
    let mut json = write_exact(call, Defaults::SORTED)?.to_string();
    for letter in ['<', '>', '&', '\''] {
        json = json.replace(letter, &format!("\\u{:04x}", u32::from(letter)));
    }
    Ok(Value::from_safe_string(json))
}

fn write(input: &Value, options: &Kwargs, defaults: Defaults) -> Result<String, Error> {
    let indent = options.get::<Option<u8>>("indent")?.or(defaults.indent);
    let separators = match options.get::<Option<Value>>("separators")? {
        Some(pair) => pair.try_iter()?.map(|text| text.to_string()).collect(),
        None => vec![
            String::from(if indent.is_some() { "," } else { ", " }),
            String::from(": "),
        ],
    };
    let [comma, colon] = <[String; 2]>::try_from(separators)
        .ok()
        .filter(|[comma, colon]| comma.trim_matches(' ') == "," && colon.trim_matches(' ') == ":")
        .ok_or_else(|| invalid("separators must be a comma and a colon, as in (',', ': ')"))?;

    let is_ascii = options
        .get::<Option<Value>>("ensure_ascii")?
        .is_none_or(|flag| flag.is_true());
    let is_sorted = options
        .get::<Option<Value>>("sort_keys")?
        .map_or(defaults.is_sorted, |flag| flag.is_true());
    options.assert_all_used()?;

    let mut writer = Writer {
        out: String::new(),
        indent,
        comma,
        colon,
        is_ascii,
        is_sorted,
    };
    writer.write(input, 0)?;
    Ok(writer.out)
}

/// Quotes a string as a single-line literal that is valid in both JSON and YAML.
pub(super) fn quote(text: &str) -> Result<String, Error> {
    let json = serde_json::to_string(text).map_err(invalid)?;
    check_size(json.len())?;
    Ok(escape_for_yaml(&json))
}

impl Writer {
    fn write(&mut self, value: &Value, depth: usize) -> Result<(), Error> {
        check_size(self.out.len())?;
        if let Some(text) = value.as_str() {
            return self.write_text(text);
        }
        if python::is_date(value) {
            return self.write_text(&value.to_string());
        }
        if !is_collection(value) {
            self.out += &format_literal(value)?;
            return Ok(());
        }

        let ([open, close], items) = list_items(value, self.is_sorted)?;
        self.out.push(open);
        for (index, (key, item)) in items.iter().enumerate() {
            if index > 0 {
                self.out += &self.comma;
            }
            self.break_line(depth + 1);
            if let Some(key) = key {
                match key.as_str() {
                    Some(text) => self.write_text(text)?,
                    None => self.write_text(&format_literal(key)?)?,
                }
                self.out += &self.colon;
            }
            self.write(item, depth + 1)?;
        }

        if !items.is_empty() {
            self.break_line(depth);
        }
        self.out.push(close);
        Ok(())
    }

    fn write_text(&mut self, text: &str) -> Result<(), Error> {
        for letter in quote(text)?.chars() {
            if letter.is_ascii() || !self.is_ascii {
                self.out.push(letter);
                continue;
            }
            for unit in letter.encode_utf16(&mut [0; 2]) {
                self.out += &format!("\\u{unit:04x}");
            }
        }
        Ok(())
    }

    fn break_line(&mut self, depth: usize) {
        if let Some(indent) = self.indent {
            self.out.push('\n');
            self.out += &" ".repeat(usize::from(indent) * depth);
        }
    }
}

/// A collection entry as `(key, value)`. List items have no key.
type Item = (Option<Value>, Value);

/// Returns a collection's opening and closing brackets, and its items. A mapping's items are sorted
/// by key if `is_sorted` is set, or if the mapping's type does not preserve insertion order.
pub(super) fn list_items(value: &Value, is_sorted: bool) -> Result<([char; 2], Vec<Item>), Error> {
    let items = value.try_iter()?;
    if value.kind() != ValueKind::Map {
        return Ok((['[', ']'], items.map(|item| (None, item)).collect()));
    }

    let pairs = items.map(|key| value.get_item(&key).map(|item| (Some(key), item)));
    let mut pairs = pairs.collect::<Result<Vec<Item>, _>>()?;
    if is_sorted || !has_written_order(value) {
        pairs.sort_by(|(left, _), (right, _)| left.cmp(right));
    }
    Ok((['{', '}'], pairs))
}

/// Formats null, a boolean or a number as Python's JSON does.
pub(super) fn format_literal(value: &Value) -> Result<String, Error> {
    if value.is_none() || value.is_undefined() {
        return Ok(String::from("null"));
    }
    if value.kind() == ValueKind::Bool || value.is_integer() {
        return Ok(value.to_string().to_lowercase());
    }

    let number = f64::try_from(value.clone())?;
    if !number.is_finite() {
        return Err(invalid("a number is not finite"));
    }
    Ok(python::format_float(number))
}
