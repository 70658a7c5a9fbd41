//! Formats values as Go does. Where Go would print a marker such as `<no value>` or `%!d(string=a)`, an error is returned.

use data_encoding::{HEXLOWER, HEXUPPER};
use minijinja::Error;
use minijinja::value::{Value, ValueKind};

use oxetcd_base::util::escape::quote_go;

use super::value::{Pair, as_float, entries, integer, is_nil, mismatch, text};
use crate::text::{check_size, invalid};

/// Formats a value as Go's `%v` does.
pub(super) fn show(value: &Value) -> Result<String, Error> {
    let kind = value.kind();
    if is_nil(value) {
        return Err(mismatch("a value to print", value));
    }
    if let Some(Pair { key, value }) = value.downcast_object_ref() {
        return Ok(format!("{{{key} {value}}}"));
    }
    if kind == ValueKind::Bool {
        return Ok(value.is_true().to_string());
    }
    if !matches!(kind, ValueKind::Seq | ValueKind::Map) {
        return Ok(as_float(value).map_or_else(|| value.to_string(), show_float));
    }

    let items = entries(value)?.into_iter().map(|(key, item)| {
        let item = if item.is_none() {
            String::from("<nil>")
        } else {
            show(&item)?
        };
        Ok(if kind == ValueKind::Map {
            format!("{key}:{item}")
        } else {
            item
        })
    });

    let items = items.collect::<Result<Vec<_>, Error>>()?.join(" ");
    Ok(format!(
        "{}[{items}]",
        if kind == ValueKind::Map { "map" } else { "" }
    ))
}

fn show_float(number: f64) -> String {
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    match exponent.parse().unwrap_or(0) {
        -4..6 => number.to_string(),
        exponent => format!("{digits}e{exponent:+03}"),
    }
}

/// Formats values as Go's `print` does, with a space between adjacent values if neither is a string.
pub(super) fn print(values: &[Value]) -> Result<String, Error> {
    let mut out = String::new();
    let mut follows_string = true;
    for value in values {
        if !follows_string && value.as_str().is_none() {
            out.push(' ');
        }
        out.push_str(&show(value)?);
        check_size(out.len())?;
        follows_string = value.as_str().is_some();
    }
    Ok(out)
}

/// A parsed `printf` format: literal segments, each with the verb (such as `%s`) that follows it.
pub(crate) struct Format<'f>(Vec<(&'f str, Option<Verb<'f>>)>);

struct Verb<'f> {
    flags: &'f str,
    width: u16,
    precision: Option<usize>,
    argument: usize,
    letter: char,
}

impl<'f> Format<'f> {
    /// Parses a Go `printf` format string, and checks that it is valid for `count` arguments.
    pub(crate) fn parse(mut rest: &'f str, count: usize) -> Result<Self, &'static str> {
        const COUNT: &str = "the format is for another number of arguments";
        const VERBS: &str = "a format may have the verbs v, s, q, t, d, b, o, x, X and f, with the flags -, + and 0";

        let mut parts = Vec::new();
        let mut next = 0;
        let mut is_reordered = false;
        while let Some((before, after)) = rest.split_once('%') {
            if let Some(after) = after.strip_prefix('%') {
                parts.extend([(before, None), ("%", None)]);
                rest = after;
                continue;
            }

            let end = after
                .find(|letter: char| letter.is_ascii_alphabetic())
                .ok_or(VERBS)?;
            let letter = char::from(after.as_bytes()[end]);
            let verb = Verb::parse(&after[..end], letter, next).ok_or(VERBS)?;
            is_reordered |= after[..end].contains('[');
            next = verb.argument + 1;
            rest = &after[end + 1..];
            if next > count {
                return Err(COUNT);
            }
            parts.push((before, Some(verb)));
        }

        parts.push((rest, None));
        if next != count && !is_reordered {
            return Err(COUNT);
        }
        Ok(Self(parts))
    }
}

/// Formats values as Go's `printf` does.
pub(super) fn printf(format: &str, values: &[Value]) -> Result<String, Error> {
    let mut out = String::new();
    for (before, verb) in Format::parse(format, values.len()).map_err(invalid)?.0 {
        out.push_str(before);
        if let Some(verb) = verb {
            out.push_str(&verb.print(&values[verb.argument])?);
        }
        check_size(out.len())?;
    }
    Ok(out)
}

impl<'f> Verb<'f> {
    /// Parses a Go format specifier, such as `%-8.2f`. `options` is the text between the `%` and
    /// `letter`, in the form `FLAGS WIDTH .PRECISION [ARGUMENT]`.
    fn parse(options: &'f str, letter: char, next: usize) -> Option<Self> {
        let number = |digits: &str| format!("0{digits}").parse::<u16>().ok();
        let (options, argument) = match options.split_once('[') {
            Some((options, index)) => (
                options,
                number(index.strip_suffix(']')?)?.checked_sub(1)?.into(),
            ),
            None => (options, next),
        };
        let (options, precision) = match options.split_once('.') {
            Some((options, digits)) => (options, Some(number(digits)?.into())),
            None => (options, None),
        };

        let width = options.trim_start_matches(['-', '+', '0']);
        let flags = options.strip_suffix(width)?;
        let is_known = "vsqtdboxXf".contains(letter)
            && (precision.is_none() || "sfd".contains(letter))
            && (!flags.contains('+') || "df".contains(letter));
        if !is_known {
            return None;
        }

        Some(Self {
            flags,
            width: number(width)?,
            precision,
            argument,
            letter,
        })
    }

    fn print(&self, value: &Value) -> Result<String, Error> {
        if value.kind() == ValueKind::Seq {
            let mut size = 0;
            let items = value.try_iter()?.map(|item| {
                let text = self.print(&item)?;
                size += text.len();
                check_size(size).map(|()| text)
            });
            return Ok(format!(
                "[{}]",
                items.collect::<Result<Vec<_>, _>>()?.join(" ")
            ));
        }

        let mut out = match (self.letter, value.as_str()) {
            ('v', _) => show(value)?,
            ('s', _) => text(value)?
                .chars()
                .take(self.precision.unwrap_or(usize::MAX))
                .collect(),
            ('q', _) => quote_go(text(value)?.as_bytes()),
            ('t', _) if value.kind() == ValueKind::Bool => show(value)?,
            ('t', _) => return Err(mismatch("a boolean", value)),
            ('f', _) => {
                let number = as_float(value).ok_or_else(|| mismatch("a float", value))?;
                format!("{number:.*}", self.precision.unwrap_or(6))
            }
            ('x', Some(text)) => HEXLOWER.encode(text.as_bytes()),
            ('X', Some(text)) => HEXUPPER.encode(text.as_bytes()),
            _ => self.print_integer(integer(value)?),
        };

        if self.flags.contains('+') && !out.starts_with('-') {
            out.insert(0, '+');
        }

        let (at, fill) = if self.flags.contains('-') {
            (out.len(), " ")
        } else if self.flags.contains('0') && (self.letter != 'd' || self.precision.is_none()) {
            (
                usize::from(value.is_number() && out.starts_with(['+', '-'])),
                "0",
            )
        } else {
            (0, " ")
        };
        out.insert_str(
            at,
            &fill.repeat(usize::from(self.width).saturating_sub(out.chars().count())),
        );
        Ok(out)
    }

    fn print_integer(&self, number: i64) -> String {
        let sign = if number < 0 { "-" } else { "" };
        let size = number.unsigned_abs();

        match (self.letter, self.precision.unwrap_or(1)) {
            ('b', _) => format!("{sign}{size:b}"),
            ('o', _) => format!("{sign}{size:o}"),
            ('x', _) => format!("{sign}{size:x}"),
            ('X', _) => format!("{sign}{size:X}"),
            (_, 0) if size == 0 => String::new(),
            (_, digits) => format!("{sign}{size:0digits$}"),
        }
    }
}
