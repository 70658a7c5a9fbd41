//! Implements Ansible's and Jinja's string filters, such as `comment`, `indent` and `quote`.

use minijinja::Error;
use minijinja::value::Value;

use super::call::{Call, Table, is_markup_mode};
use super::methods::{self, capitalize_after};
use super::{format, python, wrap};
use crate::quote::escape_html;
use crate::text::{check_size, is_printable};

/// The string filters that are available both with and without `syntax: ansible`.
pub(super) const COMMON: Table = &[("comment", comment)];

/// The Ansible-compatible filters that replace the default implementations under `syntax: ansible`.
pub(super) const EXACT: Table = &[
    ("capitalize", |call| {
        call.convert(|text| capitalize_after(text, |_| false))
    }),
    ("center", methods::pad),
    ("e", escape),
    ("escape", escape),
    ("forceescape", escape),
    ("format", |call| {
        format::with_percent(&call.to_text()?, call.arguments)
    }),
    ("indent", indent),
    ("lower", |call| call.convert(str::to_lowercase)),
    ("pprint", pretty_print),
    ("quote", quote),
    ("replace", replace),
    ("safe", |call| call.to_text().map(Value::from_safe_string)),
    ("split", methods::split),
    ("string", |call| call.convert(str::to_owned)),
    ("striptags", |call| {
        Err(call.error("is not supported; use `regex_replace`"))
    }),
    ("title", |call| call.convert(to_title)),
    ("trim", trim),
    ("upper", |call| call.convert(str::to_uppercase)),
    ("wordwrap", wrap::wrap),
];

fn comment(call: &mut Call) -> Result<Value, Error> {
    let arguments = call.bind([
        "style",
        "decoration",
        "beginning",
        "end",
        "prefix",
        "prefix_count",
        "postfix",
        "postfix_count",
        "newline",
    ])?;
    let [
        style,
        decoration,
        beginning,
        end,
        prefix,
        prefix_count,
        postfix,
        postfix_count,
        newline,
    ] = &arguments;

    let [style_beginning, style_decoration, style_end] = match style.text_or("plain")? {
        "plain" => ["", "# ", ""],
        "erlang" => ["", "% ", ""],
        "c" => ["", "// ", ""],
        "cblock" => ["/*", " * ", " */"],
        "xml" => ["<!--", " - ", "-->"],
        _ => return Err(call.error("needs the style plain, erlang, c, cblock or xml")),
    };
    let newline = newline.text_or("\n")?;
    let decoration = decoration.text_or(style_decoration)?;
    let bare = decoration.trim_end();

    let body = call
        .text()?
        .replace(newline, &format!("{newline}{decoration}"));
    let body = format!("{decoration}{body}").replace(
        &format!("{decoration}{newline}"),
        &format!("{bare}{newline}"),
    );

    let mut lines = Vec::new();
    if beginning.or(style_beginning).is_true() {
        lines.push(beginning.text_or(style_beginning)?);
    }
    if prefix.or(bare).is_true() {
        let prefix = prefix.text_or(bare)?;
        let line = if prefix == newline { "" } else { prefix };
        lines.extend(std::iter::repeat_n(line, prefix_count.size_or(1)?));
    }
    lines.push(&body);
    lines.extend(std::iter::repeat_n(
        postfix.text_or(bare)?,
        postfix_count.size_or(1)?,
    ));
    if end.or(style_end).is_true() {
        lines.push(end.text_or(style_end)?);
    }

    let text = lines.join(newline);
    let mut operands = arguments
        .iter()
        .filter_map(|argument| argument.optional())
        .chain([call.input]);
    // Allow line breaks in the result only if the input and all arguments are safe to print.
    // Otherwise, a line break in a key's value could end the generated comment and inject a line
    // into the file.
    Ok(if operands.all(is_printable) {
        call.allow_line_breaks(text)
    } else {
        text.into()
    })
}

fn escape(call: &mut Call) -> Result<Value, Error> {
    let is_markup = is_markup_mode(call.state);
    if is_markup && call.input.is_safe() && call.name != "forceescape" {
        return Ok(call.input.clone());
    }

    let text = escape_html(&call.to_text()?);
    Ok(if is_markup || is_printable(call.input) {
        Value::from_safe_string(text)
    } else {
        text.into()
    })
}

fn indent(call: &mut Call) -> Result<Value, Error> {
    let [width, first, blank] = call.bind(["width", "first", "blank"])?;
    let margin = match width.text() {
        Ok(margin) => margin.to_owned(),
        Err(_) => " ".repeat(width.size_or(4)?),
    };

    let mut out = String::new();
    for (index, line) in methods::split_lines(&format!("{}\n", call.text()?))
        .iter()
        .enumerate()
    {
        let line = line.as_str().unwrap_or_default();
        let is_indented = if index == 0 {
            first.is_true()
        } else {
            blank.is_true() || !line.is_empty()
        };
        if is_indented {
            out += &margin;
        }
        out.extend([line, "\n"]);
        check_size(out.len())?;
    }

    out.pop();
    Ok(out.into())
}

fn pretty_print(call: &mut Call) -> Result<Value, Error> {
    const LINE_WIDTH: usize = 80;

    let text = python::to_literal(call.input)?;
    if python::is_collection(call.input) || text.len() > LINE_WIDTH {
        return Err(
            call.error("is not supported for lists, mappings and long texts; use `to_nice_json`")
        );
    }
    Ok(text.into())
}

fn quote(call: &mut Call) -> Result<Value, Error> {
    if call.input.is_none() {
        return Ok("''".into());
    }
    call.convert(quote_for_shell)
}

pub(super) fn quote_for_shell(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_@%+=:,./-".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r#"'"'"'"#))
}

fn replace(call: &mut Call) -> Result<Value, Error> {
    let [old, new, count] = call.bind(["old", "new", "count"])?;
    let old = python::to_text(old.required()?)?;
    let new = python::to_text(new.required()?)?;
    Ok(call.to_text()?.replacen(&old, &new, count.limit()?).into())
}

fn to_title(text: &str) -> String {
    capitalize_after(text, |letter| {
        letter.is_whitespace() || "-({[<".contains(letter)
    })
}

fn trim(call: &mut Call) -> Result<Value, Error> {
    let [letters] = call.bind(["chars"])?;
    let text = call.to_text()?;
    if letters.optional().is_none() {
        return Ok(text.trim().into());
    }

    let letters = letters.text()?;
    Ok(text.trim_matches(|letter| letters.contains(letter)).into())
}
