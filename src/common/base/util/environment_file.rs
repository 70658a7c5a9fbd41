//! The files of `EnvironmentFile=`, read as systemd reads them: see systemd.exec(5). Pure.
//!
//! A comment is never continued, as in systemd 254 and later.

use std::collections::BTreeMap;
use std::iter::from_fn;

/// Returns the variables of a file, of which a later one overrides an earlier one.
pub fn parse(text: &str) -> BTreeMap<String, String> {
    assignments(text)
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

/// Returns the names and values of a file, in its order.
pub fn assignments(text: &str) -> impl Iterator<Item = (&str, String)> {
    split(text).filter_map(|(_, assignment)| assignment)
}

/// Returns the lines of a file as they are written. One includes the lines that continue it.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    split(text).map(|(line, _)| line.trim_end_matches(['\r', '\n']))
}

/// Like [`lines`], for `/etc/environment`. Its main reader is PAM, for which an unclosed quote ends with its line.
pub fn pam_lines(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for line in text.lines() {
        match lines.last_mut() {
            Some(last) if last.ends_with('\\') && !is_comment(last) => last.extend(["\n", line]),
            _ => lines.push(line.to_owned()),
        }
    }
    lines
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with(['#', ';'])
}

/// Returns each logical line, with the name and the value that it assigns.
fn split(mut rest: &str) -> impl Iterator<Item = (&str, Option<(&str, String)>)> {
    from_fn(move || {
        let first = rest.split_inclusive(['\n', '\r']).next()?;
        let (after, assignment) = match first.split_once('=') {
            Some((name, _)) if !is_comment(name) => {
                let (value, after) = read_value(&rest[name.len() + 1..]);
                (after, Some((name.trim(), value)))
            }
            _ => (&rest[first.len()..], None),
        };
        let line = &rest[..rest.len() - after.len()];
        rest = after
            .strip_prefix('\n')
            .filter(|_| line.ends_with('\r'))
            .unwrap_or(after);
        Some((line, assignment))
    })
}

/// Returns the value at the start of a text, and what follows its last line.
fn read_value(text: &str) -> (String, &str) {
    let (mut letters, mut value) = (text.chars(), String::new());
    // Once unquoted text has begun, a quote is an ordinary character.
    let (mut quote, mut is_unquoted) = (None, false);
    // The length of the value without its trailing blanks.
    let mut length = 0;
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (Some('"'), '\\') => match letters.next() {
                None | Some('\n') => {}
                Some(next @ ('"' | '\\' | '`' | '$')) => value.push(next),
                Some(next) => value.extend(['\\', next]),
            },
            (Some(_), _) => value.push(letter),
            (None, '\n' | '\r') => break,
            (None, ' ' | '\t') => {
                value.extend(is_unquoted.then_some(letter));
                continue;
            }
            (None, '"' | '\'') if !is_unquoted => quote = Some(letter),
            (None, _) => {
                is_unquoted = true;
                let literal = if letter == '\\' {
                    letters.next()
                } else {
                    Some(letter)
                };
                value.extend(literal.filter(|next| !matches!(next, '\n' | '\r')));
            }
        }
        length = value.len();
    }
    value.truncate(length);
    (value, letters.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_those_of_systemd() {
        for (text, value) in [
            ("A=0\n A = 1 \r\n;A=2\n # B=3\nno\n", "1"),
            ("A=a,\\\n  B=b\n", "a,  B=b"),
            ("A=\"a\\\nb\\$\\n\nB=c\"", "ab$\\n\nB=c"),
            ("A='a\\\nb' \"c\" d'e' ; f", "a\\\nbcd'e' ; f"),
            ("A=a\\\\\nb", "a\\"),
        ] {
            assert_eq!(parse(text), [("A".into(), value.into())].into(), "{text}");
        }
        assert!(lines("A=a\\\nb\r\n\n; c").eq(["A=a\\\nb", "", "; c"]));
    }
}
