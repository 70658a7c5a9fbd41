//! `to_json`, with the layout of Python's `json.dumps`.

use minijinja::Error;
use minijinja::value::Value;

use super::{format_literal, is_collection, list_items};
use crate::agent::hook::reconcile::quote::escape_for_yaml;
use crate::agent::hook::reconcile::text::{check_size, invalid, keywords};

struct Writer {
    out: String,
    indent: Option<u8>,
    comma: String,
    colon: String,
    is_ascii: bool,
}

/// Returns a value as JSON. `indent` is the default of that argument.
pub(super) fn write(
    input: &Value,
    arguments: &[Value],
    indent: Option<u8>,
) -> Result<Value, Error> {
    let options = keywords(arguments, &["indent"])?;
    let indent = options.get::<Option<u8>>("indent")?.or(indent);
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
    options.get::<Option<Value>>("sort_keys")?;
    options.assert_all_used()?;
    let mut writer = Writer {
        out: String::new(),
        indent,
        comma,
        colon,
        is_ascii,
    };
    writer.write(input, 0)?;
    Ok(Value::from_safe_string(writer.out))
}

/// Returns a string on one line, which is valid JSON and YAML.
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
        if !is_collection(value) {
            self.out += &format_literal(value)?;
            return Ok(());
        }
        let ([open, close], items) = list_items(value)?;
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
