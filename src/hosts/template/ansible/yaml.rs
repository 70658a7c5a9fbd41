//! Implements the `to_yaml` filter for the default template syntax. It follows PyYAML's layout, but
//! never folds a string across lines. Templates with `syntax: ansible` use the `libyaml` module
//! instead.
//!
//! `serde_yaml` is not used, because it has no options for flow style or indentation, and writes
//! only YAML 1.2.

use minijinja::Error;
use minijinja::value::Value;

use oxetcd_base::yaml::scalar::{is_null, parse_bool};

use super::json::{self, format_literal, list_items};
use super::python::{is_collection, is_date};
use crate::text::{check_size, find_control, invalid, keywords};

/// The maximum length of a mapping key that YAML allows in the simple `key: value` form.
const KEY_BYTES_MAX: usize = 1024;

struct Writer {
    out: String,
    indent: usize,
    /// Whether collections use flow style (brackets). With `None`, only collections of scalars do.
    flow: Option<bool>,
}

/// Serializes `input` as YAML. `indent` and `flow` are the defaults for the filter's arguments
/// `indent` and `default_flow_style`.
pub(super) fn write(
    input: &Value,
    arguments: &[Value],
    indent: usize,
    flow: Option<bool>,
) -> Result<Value, Error> {
    let options = keywords(arguments, &["indent"])?;
    let flag = |name| {
        Ok::<_, Error>(
            options
                .get::<Option<Value>>(name)?
                .map(|flag| flag.is_true()),
        )
    };
    let indent = options.get::<Option<usize>>("indent")?.unwrap_or(indent);
    let mut writer = Writer {
        out: String::new(),
        indent: if (2..10).contains(&indent) { indent } else { 2 },
        flow: flag("default_flow_style")?.or(flow),
    };

    if flag("explicit_start")? == Some(true) {
        let start = if writer.is_block(input)? {
            "---\n"
        } else {
            "--- "
        };
        writer.out += start;
    }
    writer.write(input, 0)?;
    if flag("explicit_end")? == Some(true) {
        writer.out += "...\n";
    }

    // Accept and ignore these options, because keys are always sorted and lines are never folded.
    flag("sort_keys").and(flag("width"))?;
    options.assert_all_used()?;
    Ok(Value::from_safe_string(writer.out))
}

impl Writer {
    fn is_block(&self, value: &Value) -> Result<bool, Error> {
        if !is_collection(value) || self.flow == Some(true) {
            return Ok(false);
        }

        let (_, items) = list_items(value, true)?;
        Ok(items
            .iter()
            .any(|(_, item)| self.flow.is_some() || is_collection(item)))
    }

    /// Writes a value, followed by a newline. The caller must already have indented the first line
    /// to `column`.
    fn write(&mut self, value: &Value, column: usize) -> Result<(), Error> {
        if !self.is_block(value)? {
            self.write_inline(value, false)?;
            self.out.push('\n');
            return Ok(());
        }

        for (index, (key, item)) in list_items(value, true)?.1.iter().enumerate() {
            if index > 0 {
                self.out += &" ".repeat(column);
            }

            // Do not indent a list below a mapping key, to match PyYAML.
            let is_indented = key.is_none() || item.kind() == value.kind();
            let inner = column + if is_indented { self.indent } else { 0 };
            let lead = match (key, self.is_block(item)?) {
                (Some(key), true) => format!("{}:\n{:inner$}", format_key(key, false)?, ""),
                (Some(key), false) => format!("{}: ", format_key(key, false)?),
                (None, true) => format!("{:1$}", "-", self.indent),
                (None, false) => String::from("- "),
            };
            self.out += &lead;
            self.write(item, inner)?;
        }
        Ok(())
    }

    fn write_inline(&mut self, value: &Value, is_in_brackets: bool) -> Result<(), Error> {
        check_size(self.out.len())?;
        if !is_collection(value) {
            self.out += &format_scalar(value, is_in_brackets)?;
            return Ok(());
        }

        let ([open, close], items) = list_items(value, true)?;
        self.out.push(open);
        for (index, (key, item)) in items.iter().enumerate() {
            if index > 0 {
                self.out += ", ";
            }
            if let Some(key) = key {
                self.out += &format!("{}: ", format_key(key, true)?);
            }
            self.write_inline(item, true)?;
        }
        self.out.push(close);
        Ok(())
    }
}

fn format_key(key: &Value, is_in_brackets: bool) -> Result<String, Error> {
    let key = format_scalar(key, is_in_brackets)?;
    if key.len() > KEY_BYTES_MAX {
        return Err(invalid(format!(
            "a key of a YAML mapping is longer than {KEY_BYTES_MAX} bytes"
        )));
    }
    Ok(key)
}

fn format_scalar(value: &Value, is_in_brackets: bool) -> Result<String, Error> {
    if is_date(value) {
        return Ok(value.to_string());
    }
    let Some(text) = value.as_str() else {
        let literal = format_literal(value)?;
        // Add a decimal point before an exponent, because YAML 1.1 reads `1e+20` as a string.
        let needs_point = value.is_number() && !literal.contains('.');
        return Ok(if needs_point {
            literal.replace('e', ".0e")
        } else {
            literal
        });
    };

    if find_control(text).is_some() || text.contains(['\t', '\u{feff}', '\u{fffe}', '\u{ffff}']) {
        return Ok(json::quote(text)?.replace('\u{feff}', "\\ufeff"));
    }

    if has_syntax(text, is_in_brackets) || has_other_type(text) {
        return Ok(format!("'{}'", text.replace('\'', "''")));
    }
    Ok(text.to_owned())
}

/// Returns whether a string needs quotes because it contains YAML syntax.
pub(super) fn has_syntax(text: &str, is_in_brackets: bool) -> bool {
    let padded = format!("{text} ");
    text.starts_with(|first| " #,[]{}&*!|>'\"%@`".contains(first))
        || ["- ", "? ", "---", "..."]
            .iter()
            .any(|start| padded.starts_with(start))
        || padded.contains(": ")
        || text.contains(" #")
        || text.ends_with(' ')
        || is_in_brackets && text.contains([',', '?', ':', '[', ']', '{', '}'])
}

/// Returns whether a YAML 1.1 or 1.2 parser may read the unquoted string as another type, such as a number or a boolean.
fn has_other_type(text: &str) -> bool {
    let bare = text.trim_start_matches(['+', '-']).to_ascii_lowercase();
    let has_only = |others: &str| {
        bare.chars()
            .all(|letter| letter.is_ascii_digit() || others.contains(letter))
    };

    let has_base = matches!(bare.get(..2), Some("0x" | "0o" | "0b")) && has_only("abcdefxo_");
    // Match numbers (also in base 60) and timestamps. Allow only one dot, so that IPv4 addresses stay unquoted.
    let is_numeric = bare.starts_with(|first: char| first.is_ascii_digit() || first == '.')
        && bare.matches('.').count() < 2
        && has_only("._:+-etz ");
    let is_word = is_null(text)
        || parse_bool(text).is_some()
        || matches!(&*bare, "=" | "<<" | ".inf" | ".nan");
    has_base || is_numeric || is_word
}
