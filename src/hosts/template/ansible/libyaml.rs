//! Implements the `to_yaml` filter for `syntax: ansible`, reproducing libyaml's quoting and line
//! folding.
//!
//! The emitter is reimplemented because `serde_yaml` exposes no emitter settings, and calling
//! libyaml directly would need `unsafe`.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use fancy_regex::Regex;
use minijinja::Error;
use minijinja::value::Value;

use super::call::{Call, Table};
use super::json::format_literal;
use super::mutable::{find_identity, to_mutable};
use super::python::{self, is_collection, is_mapping};
use crate::text::{check_complete, check_size, invalid};

/// The Ansible-compatible filters that replace the default implementations under `syntax: ansible`.
pub(super) const EXACT: Table = &[
    ("to_nice_yaml", |call| dump(call, 4, false.into())),
    ("to_yaml", |call| dump(call, 2, Value::from(()))),
];

/// The maximum length of a mapping key that libyaml writes in the simple `key: value` form.
const KEY_BYTES_MAX: usize = 128;

/// The words that need quotes, because PyYAML would not read them as strings.
#[rustfmt::skip]
const KEYWORDS: &[&str] = &[
    "", "~", "null", "Null", "NULL", "<<", "=", "yes", "Yes", "YES", "no", "No", "NO", "true", "True", "TRUE", "false", "False", "FALSE",
    "on", "On", "ON", "off", "Off", "OFF",
];

/// The numbers and timestamps of YAML 1.1, as PyYAML recognizes them.
static NUMERIC: LazyLock<Regex> = LazyLock::new(|| {
    let forms = [
        r"[-+]?(0b[01_]+|0[0-7_]*|0x[0-9a-fA-F_]+|[1-9][0-9_]*(:[0-5]?[0-9])*)",
        r"([-+]?[0-9][0-9_]*\.|\.[0-9])[0-9_]*([eE][-+][0-9]+)?",
        r"[-+]?[0-9][0-9_]*(:[0-5]?[0-9])+\.[0-9_]*|[-+]?\.(inf|Inf|INF)|\.(nan|NaN|NAN)",
        r"[0-9]{4}-[0-9]{2}-[0-9]{2}",
        r"[0-9]{4}(-[0-9]{1,2}){2}([Tt]| +)[0-9]{1,2}(:[0-9]{2}){2}(\.[0-9]*)?( *(Z|[-+][0-9]{1,2}(:[0-9]{2})?))?",
    ];
    Regex::new(&format!("^({})$", forms.join("|"))).expect("the pattern is valid")
});

fn dump(call: &mut Call, default_indent: i64, default_flow: Value) -> Result<Value, Error> {
    check_complete(call.state, call.input, 0)?;
    let names = [
        "indent",
        "width",
        "default_flow_style",
        "sort_keys",
        "explicit_start",
        "explicit_end",
    ];
    let [indent, width, flow, sort_keys, has_start, has_end] = if call.name == "to_yaml" {
        call.bind_named(names)?
    } else {
        call.bind(names)?
    };

    let step = indent.size_or(default_indent)?;
    let step = if (2..10).contains(&step) { step } else { 2 };
    let width = usize::try_from(width.integer_or(0)?).unwrap_or(usize::MAX);
    let flow = flow.or(default_flow);
    let mut emitter = Emitter {
        out: String::new(),
        written: BTreeSet::new(),
        column: 0,
        step,
        width: if width > 2 * step { width } else { 80 },
        flow: if flow.is_none() {
            None
        } else {
            Some(flow.is_true())
        },
        is_sorted: sort_keys.or(true).is_true(),
        needs_space: false,
        is_in_margin: true,
    };

    if has_start.is_true() {
        emitter.write_word("---");
    }
    emitter.write_value(&to_mutable(call.input), Place::default())?;
    emitter.indent_to(0);
    if has_end.is_true() {
        emitter.write("...\n");
    }
    Ok(emitter.out.into())
}

struct Emitter {
    out: String,
    /// The memory addresses of the lists and mappings written so far, used to detect the same
    /// object occurring twice.
    written: BTreeSet<usize>,
    column: usize,
    /// The number of spaces per indentation level.
    step: usize,
    /// The column after which a line is folded.
    width: usize,
    /// Whether collections use flow style (brackets). With `None`, only collections of scalars do.
    flow: Option<bool>,
    is_sorted: bool,
    /// Whether the next word must be separated from the previous one.
    needs_space: bool,
    /// Whether the current line contains only indentation and list dashes so far.
    is_in_margin: bool,
}

/// The position of a value within a YAML document, as far as it affects the value's formatting.
#[derive(Clone, Copy, Default)]
struct Place {
    /// The indentation of the enclosing collection, or `None` at the top level.
    indent: Option<usize>,
    is_in_brackets: bool,
    is_key: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Quotes {
    None,
    Single,
    Double,
}

impl Emitter {
    fn write_value(&mut self, value: &Value, place: Place) -> Result<(), Error> {
        check_size(self.out.len())?;
        if let Some(text) = value.as_str() {
            return self.write_text(text, place);
        }
        if python::is_date(value) {
            self.write_word(&value.to_string());
            return Ok(());
        }
        if !is_collection(value) {
            let literal = format_literal(value)?;
            let needs_point = value.is_number() && !literal.contains('.');
            self.write_word(&if needs_point {
                literal.replace('e', ".0e")
            } else {
                literal
            });
            return Ok(());
        }

        if find_identity(value).is_some_and(|identity| !self.written.insert(identity)) {
            return Err(invalid(
                "`to_yaml` does not support anchors for a list or mapping that occurs twice; write `| to_json | from_json` before it",
            ));
        }

        let items = self.list_items(value)?;
        let has_only_scalars = !items.iter().any(|(_, item)| is_collection(item));
        if items.is_empty() || self.flow.unwrap_or(has_only_scalars) {
            let brackets = if is_mapping(value) {
                ["{", "}"]
            } else {
                ["[", "]"]
            };
            return self.write_flow(&items, brackets, place);
        }

        let indent = match place.indent {
            None => 0,
            // Do not indent a list below a mapping key, to match libyaml.
            Some(outer) if !is_mapping(value) && !self.is_in_margin => outer,
            Some(outer) => outer + self.step,
        };
        for (key, item) in &items {
            self.indent_to(indent);
            if key.is_none() {
                self.write_word("-");
                self.is_in_margin = true;
            }
            self.write_item(
                key.as_ref(),
                item,
                Place {
                    indent: Some(indent),
                    ..place
                },
            )?;
        }
        Ok(())
    }

    fn list_items(&self, value: &Value) -> Result<Vec<(Option<Value>, Value)>, Error> {
        if !is_mapping(value) {
            return Ok(value.try_iter()?.map(|item| (None, item)).collect());
        }

        // Fall back to the original order if the keys cannot be compared, as PyYAML does.
        let mut pairs = python::list_pairs(value)?;
        if self.is_sorted && python::sort_pairs(&mut pairs, false).is_err() {
            pairs = python::list_pairs(value)?;
        }
        Ok(pairs
            .into_iter()
            .map(|(key, item)| (Some(key), item))
            .collect())
    }

    fn write_flow(
        &mut self,
        items: &[(Option<Value>, Value)],
        [open, close]: [&str; 2],
        place: Place,
    ) -> Result<(), Error> {
        let indent = place.indent.unwrap_or(0) + self.step;
        let inner = Place {
            indent: Some(indent),
            is_in_brackets: true,
            is_key: false,
        };

        self.write_word(open);
        self.needs_space = false;
        for (index, (key, item)) in items.iter().enumerate() {
            if index > 0 {
                self.write(",");
            }
            if self.column > self.width {
                self.indent_to(indent);
            }
            self.write_item(key.as_ref(), item, inner)?;
        }
        self.write(close);
        Ok(())
    }

    fn write_item(&mut self, key: Option<&Value>, item: &Value, place: Place) -> Result<(), Error> {
        if let Some(key) = key {
            let text = key.as_str().unwrap_or_default();
            if is_collection(key) || text.len() > KEY_BYTES_MAX || text.contains(['\n', '\r']) {
                return Err(invalid(format!(
                    "`to_yaml` supports only keys of one line and at most {KEY_BYTES_MAX} bytes"
                )));
            }

            self.write_value(
                key,
                Place {
                    is_key: true,
                    ..place
                },
            )?;
            self.write(":");
        }
        self.write_value(item, place)
    }

    fn write_text(&mut self, text: &str, place: Place) -> Result<(), Error> {
        if text.contains(['\u{85}', '\u{2028}', '\u{2029}']) {
            return Err(invalid(
                "`to_yaml` does not support the line separators of Unicode",
            ));
        }

        let indent = place.indent.unwrap_or(0) + self.step;
        let quotes = choose_quotes(text, place.is_in_brackets);
        let mark = match quotes {
            Quotes::None => "",
            Quotes::Single => "'",
            Quotes::Double => "\"",
        };

        self.write_word(mark);
        for (offset, letter) in text.char_indices() {
            let before = &text[..offset];
            let after = &text[offset + letter.len_utf8()..];
            let is_inner_space =
                letter == ' ' && !before.is_empty() && !before.ends_with(' ') && !after.is_empty();
            let may_fold = is_inner_space && !place.is_key && self.column > self.width;

            match (quotes, letter) {
                _ if may_fold && !after.starts_with(' ') => self.indent_to(indent),
                (Quotes::Double, _) if may_fold => {
                    self.indent_to(indent);
                    self.write("\\");
                }
                (Quotes::Double, _) => self.write(&escape(letter)),
                (Quotes::Single, '\'') => self.write("''"),
                // Write one extra newline per run of newlines, because YAML's line folding consumes the first.
                (Quotes::Single, '\n') => {
                    self.write("\n");
                    if !after.starts_with('\n') {
                        self.indent_to(indent);
                    }
                }
                _ => self.write(letter.encode_utf8(&mut [0; 4])),
            }
        }
        self.write(mark);
        Ok(())
    }

    fn write_word(&mut self, word: &str) {
        if self.needs_space {
            self.write(" ");
        }
        self.write(word);
    }

    fn write(&mut self, text: &str) {
        self.out += text;
        self.column += text.chars().count();
        self.needs_space = true;
        self.is_in_margin = false;
    }

    /// Pads with spaces up to `column`. Starts a new line first, unless the current line has only indentation and list dashes.
    fn indent_to(&mut self, column: usize) {
        if !self.is_in_margin {
            self.out.push('\n');
            self.column = 0;
        }

        self.write(&" ".repeat(column.saturating_sub(self.column)));
        self.needs_space = false;
        self.is_in_margin = true;
    }
}

fn choose_quotes(text: &str, is_in_brackets: bool) -> Quotes {
    let has_special = text.contains(|letter| letter != '\n' && !is_printable(letter));
    if has_special || text.contains(" \n") || text.contains("\n ") {
        return Quotes::Double;
    }

    let may_be_numeric = text.starts_with(|first| "+-.0123456789".contains(first));
    let has_other_type =
        KEYWORDS.contains(&text) || may_be_numeric && NUMERIC.is_match(text).unwrap_or(true);
    if has_other_type || text.contains('\n') || super::yaml::has_syntax(text, is_in_brackets) {
        return Quotes::Single;
    }
    Quotes::None
}

fn is_printable(letter: char) -> bool {
    matches!(letter, ' '..='~' | '\u{a0}'..='\u{fffd}') && letter != '\u{feff}'
}

/// Escapes a character for a double-quoted YAML string.
fn escape(letter: char) -> String {
    if let Some(index) = "\0\x07\x08\t\n\x0b\x0c\r\x1b\"\\".find(letter) {
        return format!("\\{}", &"0abtnvfre\"\\"[index..=index]);
    }

    match u32::from(letter) {
        _ if is_printable(letter) => letter.to_string(),
        code @ ..=0xff => format!("\\x{code:02X}"),
        code @ 0x100..=0xffff => format!("\\u{code:04X}"),
        code => format!("\\U{code:08X}"),
    }
}
