//! Ansible's template filters and tests that take a Python regular expression.
//!
//! Error messages never quote the pattern or the replacement, because that could reveal the value
//! of a key.

use std::collections::BTreeMap;
use std::sync::Arc;

use fancy_regex::Regex;
use minijinja::value::Value;
use minijinja::{Error, State};

use super::call::{Argument, Call, Table};
use super::python;
use crate::text::{as_text, check_size, find_control, invalid, keywords};

/// The regex filters that are available with and without `syntax: ansible`.
pub(super) const COMMON: Table = &[
    ("regex_escape", escape),
    ("regex_findall", find_all),
    ("regex_search", search),
];

/// The Ansible-compatible filters that replace the default implementations under `syntax: ansible`.
pub(super) const EXACT: Table = &[("regex_replace", |call| {
    let text = call.to_text()?;
    replace(call.state, &text.into(), call.arguments)
})];

const ARGUMENTS: [&str; 6] = [
    "pattern",
    "replacement",
    "ignorecase",
    "multiline",
    "count",
    "mandatory_count",
];

/// Maximum number of compiled patterns cached per rendering. A full cache is cleared.
const COMPILED_MAX: usize = 32;

#[derive(Default)]
struct Compiled(BTreeMap<String, Arc<Regex>>);

/// A part of a replacement string: a literal character or a reference to a capture group.
enum Piece {
    Letter(char),
    Group(usize),
}

/// Implements the `regex_replace` filter, for templates with or without `syntax: ansible`.
pub(super) fn replace(
    state: &mut State,
    input: &Value,
    arguments: &[Value],
) -> Result<Value, Error> {
    let options = keywords(arguments, &ARGUMENTS)?;
    let text = as_text(state, input)?.to_string();
    let mut pattern = translate(
        &to_argument(state, &options.get::<Value>("pattern")?)?,
        text.ends_with('\n'),
    );
    for (name, flag) in [("ignorecase", "(?i)"), ("multiline", "(?m)")] {
        if options
            .get::<Option<Value>>(name)?
            .is_some_and(|flag| flag.is_true())
        {
            pattern.insert_str(0, flag);
        }
    }

    let replacement: Value = if options.has("replacement") {
        options.get("replacement")?
    } else {
        "".into()
    };
    let count = |name| {
        Ok::<_, Error>(
            options
                .get::<Option<usize>>(name)?
                .filter(|count| *count > 0),
        )
    };
    let limit = count("count")?;
    let mandatory = count("mandatory_count")?;
    options.assert_all_used()?;

    let pieces = parse_replacement(
        &to_argument(state, &replacement)?,
        &*compile(state, &pattern)?,
    )?;
    let (out, replaced) = substitute(state, &text, &pattern, &pieces, limit)?;
    if mandatory.is_some_and(|count| count != replaced) {
        return Err(invalid(format!(
            "the number of matches of regex_replace is {replaced}, not its mandatory_count"
        )));
    }

    let adds_line = |piece: &Piece| matches!(piece, Piece::Letter(letter) if find_control(&letter.to_string()).is_some());
    let is_safe = input.is_safe() && (replacement.is_safe() || !pieces.iter().any(adds_line));
    Ok(if is_safe {
        Value::from_safe_string(out)
    } else {
        out.into()
    })
}

/// Replaces up to `limit` matches of `pattern` in `text`. `pieces` is the parsed replacement
/// string. Returns the new text and the number of replacements.
fn substitute(
    state: &mut State,
    text: &str,
    pattern: &str,
    pieces: &[Piece],
    limit: Option<usize>,
) -> Result<(String, usize), Error> {
    let mut matches = Matches::new(text, pattern);
    let mut out = String::new();
    let mut count = 0;

    while limit != Some(count)
        && let Some(found) = matches.find_next(state)?
    {
        out += found.before;
        for piece in pieces {
            match piece {
                Piece::Letter(letter) => out.push(*letter),
                Piece::Group(index) => out.extend(found.groups[*index]),
            }
            check_size(out.len())?;
        }
        count += 1;
    }
    Ok((out + &text[matches.offset..], count))
}

/// A cursor over the successive matches of a regex in a string, following Python's rules.
struct Matches<'a> {
    text: &'a str,
    pattern: &'a str,
    /// The end of the previous match.
    offset: usize,
    was_empty: bool,
}

struct Match<'a> {
    /// The text since the previous match.
    before: &'a str,
    /// The whole match, followed by its groups.
    groups: Vec<Option<&'a str>>,
}

impl<'a> Matches<'a> {
    fn new(text: &'a str, pattern: &'a str) -> Self {
        Self {
            text,
            pattern,
            offset: 0,
            was_empty: false,
        }
    }

    fn find_next(&mut self, state: &mut State) -> Result<Option<Match<'a>>, Error> {
        let regex = if self.was_empty {
            // Append `(?!\G)` to forbid a second empty match at the same offset, which would loop
            // forever.
            compile(state, &format!(r"(?:{})(?!\G)", self.pattern))?
        } else {
            // As in Python, an empty match is allowed directly after a non-empty match.
            compile(state, self.pattern)?
        };

        let found = regex
            .captures_from_pos(self.text, self.offset)
            .map_err(|_| invalid("the pattern backtracks too much"))?;
        let Some((whole, groups)) = found.and_then(|groups| Some((groups.get(0)?, groups))) else {
            return Ok(None);
        };

        let before = self
            .text
            .get(self.offset..whole.start())
            .unwrap_or_default();
        self.offset = whole.end();
        self.was_empty = whole.start() == whole.end();
        let groups = groups.iter().map(|group| Some(group?.as_str())).collect();
        Ok(Some(Match { before, groups }))
    }
}

/// Translates a Python regular expression to Rust's syntax, and adds the requested flags. The
/// result is valid only for searching `call.input`.
fn prepare(
    call: &mut Call,
    pattern: &Value,
    ignorecase: &Argument,
    multiline: &Argument,
) -> Result<String, Error> {
    // The translation of `$` depends on whether the searched text ends with a newline.
    let has_final_newline = call.input.as_str().is_some_and(|text| text.ends_with('\n'));
    let mut pattern = translate(&to_argument(call.state, pattern)?, has_final_newline);

    for (argument, flag) in [(ignorecase, "(?i)"), (multiline, "(?m)")] {
        if argument.is_true() {
            pattern.insert_str(0, flag);
        }
    }
    Ok(pattern)
}

/// Implements the tests `match`, `search` and `regex`.
pub(super) fn is_match(call: &mut Call) -> Result<Value, Error> {
    let [pattern, ignorecase, multiline, kind] =
        call.bind(["pattern", "ignorecase", "multiline", "match_type"])?;
    let pattern = prepare(call, &pattern.or(""), &ignorecase, &multiline)?;
    let pattern = match kind.text_or(call.name)? {
        "search" | "regex" => pattern,
        "match" => format!(r"\A(?:{pattern})"),
        "fullmatch" => format!(r"\A(?:{pattern})\z"),
        _ => return Err(call.error("needs the match_type search, match or fullmatch")),
    };

    let text = call.to_text()?;
    Ok(Matches::new(&text, &pattern)
        .find_next(call.state)?
        .is_some()
        .into())
}

fn search(call: &mut Call) -> Result<Value, Error> {
    let [ignorecase, multiline] = call.bind_named(["ignorecase", "multiline"])?;
    let [pattern, references @ ..] = call.positional() else {
        return Err(call.error("needs a pattern"));
    };
    let pattern = prepare(call, pattern, &ignorecase, &multiline)?;

    let text = call.to_text()?;
    let Some(found) = Matches::new(&text, &pattern).find_next(call.state)? else {
        return Ok(Value::from(()));
    };
    if references.is_empty() {
        return Ok(found.groups[0].into());
    }

    let regex = compile(call.state, &pattern)?;
    let find_group = |reference: &Value| {
        let escape = reference.as_str().and_then(|text| text.strip_prefix('\\'));
        match escape.and_then(|escape| parse_escape(escape, &regex)) {
            Some((Piece::Group(index), _)) => Ok(Value::from(found.groups[index])),
            _ => Err(call.error(r"needs groups of its pattern, such as '\\1' or '\\g<name>'")),
        }
    };
    references.iter().map(find_group).collect()
}

fn find_all(call: &mut Call) -> Result<Value, Error> {
    let [pattern, multiline, ignorecase] = call.bind(["regex", "multiline", "ignorecase"])?;
    let pattern = prepare(call, pattern.required()?, &ignorecase, &multiline)?;
    let text = call.to_text()?;

    let mut matches = Matches::new(&text, &pattern);
    let mut items = Vec::new();
    while let Some(found) = matches.find_next(call.state)? {
        let groups: Vec<Value> = found
            .groups
            .iter()
            .map(|group| group.unwrap_or_default().into())
            .collect();
        items.push(match groups.as_slice() {
            [only] | [_, only] => only.clone(),
            _ => python::to_tuple(&groups[1..]),
        });
    }
    Ok(items.into())
}

fn escape(call: &mut Call) -> Result<Value, Error> {
    let [dialect] = call.bind(["re_type"])?;
    let special = match dialect.text_or("python")? {
        "python" => "()[]{}?*+-|^$\\.&~# \t\n\r\x0b\x0c",
        "posix_basic" => "].[^$*\\",
        _ => return Err(call.error("needs the re_type python or posix_basic")),
    };

    let mut out = String::new();
    for letter in call.to_text()?.chars() {
        if special.contains(letter) {
            out.push('\\');
        }
        out.push(letter);
    }
    Ok(out.into())
}

/// Converts a regex pattern or replacement to a string. Rejects the control characters `\x01` to
/// `\x08`.
fn to_argument(state: &mut State, value: &Value) -> Result<String, Error> {
    let text = as_text(state, value)?.to_string();
    // These control characters indicate a missing backslash. For example, `'\1'` is a group
    // reference in an Ansible playbook, but a template reads it as the character `\x01`.
    if text.contains(|letter| ('\x01'..='\x08').contains(&letter)) {
        return Err(invalid(
            r"a pattern or a replacement has a control character; double the backslash, as in '\\1' and '\\b'",
        ));
    }
    Ok(text)
}

fn compile(state: &mut State, pattern: &str) -> Result<Arc<Regex>, Error> {
    if let Some(regex) = state
        .get_extension::<Compiled>()
        .and_then(|cache| cache.0.get(pattern))
    {
        return Ok(Arc::clone(regex));
    }

    let regex = Regex::new(pattern)
        .map_err(|_| invalid("the pattern is not a valid regular expression"))?;

    let Compiled(cache) = state.get_or_insert_extension_with(Compiled::default);
    if cache.len() >= COMPILED_MAX {
        cache.clear();
    }
    Ok(Arc::clone(
        cache.entry(pattern.to_owned()).or_insert(Arc::new(regex)),
    ))
}

/// Translates a Python regular expression to Rust's syntax. `has_final_newline` says whether the
/// text to search ends with a newline.
fn translate(pattern: &str, has_final_newline: bool) -> String {
    let mut out = String::new();
    let mut is_in_class = false;
    let mut letters = pattern.chars().peekable();

    while let Some(letter) = letters.next() {
        match letter {
            '\\' => match letters.next() {
                Some('Z') => out += r"\z",
                Some(next @ ('<' | '>')) => out.push(next),
                next => out.extend(['\\'].into_iter().chain(next)),
            },
            // Inside a character class, these are literals in Python but special in Rust.
            '[' | '&' | '~' if is_in_class => out.extend(['\\', letter]),
            '[' => {
                is_in_class = true;
                out.push(letter);
                out.extend(letters.next_if_eq(&'^'));
                out.extend(letters.next_if_eq(&']').map(|_| r"\]"));
            }
            // Python's `$` also matches before a final newline.
            '$' if has_final_newline && !is_in_class => out += r"(?:$|(?=\n\z))",
            _ => {
                is_in_class &= letter != ']';
                out.push(letter);
            }
        }
    }
    out
}

fn parse_replacement(mut rest: &str, regex: &Regex) -> Result<Vec<Piece>, Error> {
    let mut pieces = Vec::new();
    while let Some((before, after)) = rest.split_once('\\') {
        let (piece, length) = parse_escape(after, regex)
            .ok_or_else(|| invalid("the replacement of regex_replace has an invalid escape, or a group that the pattern lacks"))?;
        pieces.extend(before.chars().map(Piece::Letter).chain([piece]));
        rest = &after[length..];
    }
    pieces.extend(rest.chars().map(Piece::Letter));
    Ok(pieces)
}

/// Parses the escape after a backslash in a regex replacement string. Returns the character or
/// capture group that it stands for, and the number of bytes consumed.
fn parse_escape(text: &str, regex: &Regex) -> Option<(Piece, usize)> {
    let group = |name: &str| {
        let index = name
            .parse()
            .ok()
            .or_else(|| regex.capture_names().position(|known| known == Some(name)));
        index
            .filter(|index| *index < regex.captures_len())
            .map(Piece::Group)
    };
    let digits = |radix, most| {
        text.chars()
            .take(most)
            .take_while(|letter| letter.is_digit(radix))
            .count()
    };

    let first = text.chars().next()?;
    let octal = digits(8, 3);
    let decimal = digits(10, 2);

    Some(match first {
        'g' => {
            let (name, _) = text.strip_prefix("g<")?.split_once('>')?;
            (group(name)?, name.len() + 3)
        }
        _ if first == '0' || octal == 3 => (
            Piece::Letter(u8::from_str_radix(&text[..octal], 8).ok()?.into()),
            octal,
        ),
        '1'..='9' => (group(&text[..decimal])?, decimal),
        'a'..='z' | 'A'..='Z' | '\\' => (
            Piece::Letter(
                "\x07\x08\x0c\n\r\t\x0b\\"
                    .chars()
                    .nth(r"abfnrtv\".find(first)?)?,
            ),
            1,
        ),
        _ => (Piece::Letter('\\'), 0),
    })
}
