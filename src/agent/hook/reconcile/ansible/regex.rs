//! `regex_replace`, which is Python's `re.sub`.
//!
//! The errors quote neither the pattern nor the replacement, which may be values of keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use fancy_regex::Regex;
use minijinja::value::Value;
use minijinja::{Error, State};

use super::to_value;
use crate::agent::hook::reconcile::text::{
    BYTES_PER_FUEL, as_text, check_size, find_control, invalid, keywords,
};

const ARGUMENTS: [&str; 6] = [
    "pattern",
    "replacement",
    "ignorecase",
    "multiline",
    "count",
    "mandatory_count",
];

/// The fuel for compiling a pattern, besides one unit for each of its bytes.
const COMPILE_FUEL: u64 = 200;

/// The number of compiled patterns that a rendering keeps; with more, it drops them all.
const COMPILED_MAX: usize = 32;

#[derive(Default)]
struct Compiled(BTreeMap<String, Arc<Regex>>);

/// A part of a replacement.
enum Piece {
    Letter(char),
    Group(usize),
}

/// Replaces the matches of a pattern.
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
    let (limit, mandatory) = (count("count")?, count("mandatory_count")?);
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
    Ok(to_value(
        out,
        input.is_safe() && (replacement.is_safe() || !pieces.iter().any(adds_line)),
    ))
}

/// Returns the new text, and the number of replacements.
fn substitute(
    state: &mut State,
    text: &str,
    pattern: &str,
    pieces: &[Piece],
    limit: Option<usize>,
) -> Result<(String, usize), Error> {
    state.consume_fuel((text.len() / BYTES_PER_FUEL) as u64)?;
    // Unlike in Rust, an empty match may follow another match. Only after an empty one must the search advance.
    let advancing = format!(r"(?:{pattern})(?!\G)");
    let (mut out, mut at, mut count, mut was_empty) = (String::new(), 0, 0, false);
    while limit != Some(count) {
        state.consume_fuel(1 + pieces.len() as u64)?;
        let regex = compile(state, if was_empty { &advancing } else { pattern })?;
        let found = regex.captures_from_pos(text, at);
        let found =
            found.map_err(|_| invalid("the pattern of regex_replace backtracks too much"))?;
        let Some((whole, groups)) = found.and_then(|groups| Some((groups.get(0)?, groups))) else {
            break;
        };
        out += text.get(at..whole.start()).unwrap_or_default();
        for piece in pieces {
            match piece {
                Piece::Letter(letter) => out.push(*letter),
                Piece::Group(index) => out.extend(groups.get(*index).map(|group| group.as_str())),
            }
            check_size(out.len())?;
        }
        (at, count, was_empty) = (whole.end(), count + 1, whole.start() == whole.end());
    }
    Ok((out + &text[at..], count))
}

/// Returns a pattern or a replacement. Playbooks write `'\1'`, which in a template is a control character.
fn to_argument(state: &mut State, value: &Value) -> Result<String, Error> {
    let text = as_text(state, value)?.to_string();
    if text.contains(|letter| ('\x01'..='\x08').contains(&letter)) {
        return Err(invalid(
            r"an argument of regex_replace has a control character; double the backslash, as in '\\1' and '\\b'",
        ));
    }
    Ok(text)
}

fn compile(state: &mut State, pattern: &str) -> Result<Arc<Regex>, Error> {
    if let Some(regex) = state
        .get_extension::<Compiled>()
        .and_then(|all| all.0.get(pattern))
    {
        return Ok(Arc::clone(regex));
    }
    state.consume_fuel(COMPILE_FUEL + pattern.len() as u64)?;
    let regex = Regex::new(pattern)
        .map_err(|_| invalid("the pattern of regex_replace is not a valid regular expression"))?;
    let Compiled(all) = state.get_or_insert_extension_with(Compiled::default);
    if all.len() >= COMPILED_MAX {
        all.clear();
    }
    Ok(Arc::clone(
        all.entry(pattern.to_owned()).or_insert(Arc::new(regex)),
    ))
}

/// Rewrites what has another meaning in Python, where `$` also matches before a final newline and classes do not nest.
fn translate(pattern: &str, has_final_newline: bool) -> String {
    let (mut out, mut is_in_class) = (String::new(), false);
    let mut letters = pattern.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => match letters.next() {
                Some('Z') => out += r"\z",
                Some(next @ ('<' | '>')) => out.push(next),
                next => out.extend(['\\'].into_iter().chain(next)),
            },
            '[' | '&' | '~' if is_in_class => out.extend(['\\', letter]),
            '[' => {
                is_in_class = true;
                out.push(letter);
                out.extend(letters.next_if_eq(&'^'));
                out.extend(letters.next_if_eq(&']').map(|_| r"\]"));
            }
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

/// Returns the meaning and the length of what follows a backslash.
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
    let (first, octal, decimal) = (text.chars().next()?, digits(8, 3), digits(10, 2));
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
