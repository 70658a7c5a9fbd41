//! Reads a variables file with the types that Ansible gives it: JSON, or else YAML 1.1 as PyYAML resolves it.

use super::node::{Node, Value, key_without_space, missing_space};
use super::read::{INSIDE_UNSAFE, ScalarTags, Unreadable};
use super::scalar::parse_bool;
use super::strict::{check_json, read_with_unsafe};

const HAS_TEMPLATE: &str = "contains `{{` or another tag of Jinja, but variables are never evaluated; \
    write the final value, or tag it `!unsafe` to keep the text";

const UNSUPPORTED_TAG: &str =
    "a value has an unsupported tag; remove the tag, or put a text that begins with ! in quotes";

/// A value with its type.
#[derive(Clone, Debug, PartialEq)]
pub enum Typed {
    Null,
    Bool(bool),
    Integer(i128),
    Float(f64),
    Text(String),
    /// A date without quotes, such as `2025-01-31`.
    Date(String),
    /// A text with a tag of Jinja, under [`Templates::Marked`].
    Template(String),
    List(Vec<Typed>),
    /// The pairs in their order. A repeated key has its first place and its last value.
    Map(Vec<(Typed, Typed)>),
    /// A value that Ansible would evaluate or convert. It is an error only where it is used.
    Unusable {
        line: usize,
        /// The predicate of a sentence about the variable, and the remedy.
        reason: &'static str,
    },
}

/// The treatment of a text that has a tag of Jinja, and is not tagged `!unsafe`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Templates {
    Refused,
    Literal,
    Marked,
}

/// Returns the top-level names of a document with their values. An empty document has none.
///
/// # Errors
///
/// The text is not valid, exceeds a limit, or is not a mapping. The message has no value, which may be a password.
pub fn read_variables(text: &str) -> Result<Vec<(String, Typed)>, Unreadable> {
    let variables = read_located_variables(text, Templates::Refused)?.into_iter();
    Ok(variables.map(|(name, _, value)| (name, value)).collect())
}

/// Does the same as [`read_variables`], and also returns the line of each name.
pub fn read_located_variables(
    text: &str,
    templates: Templates,
) -> Result<Vec<(String, usize, Typed)>, Unreadable> {
    let json = check_json(text);
    let is_json = json.is_ok();
    let (root, tags) = read_with_unsafe(text)?;
    if root.value == Value::Null {
        return Ok(Vec::new());
    }
    if !root.is_map() {
        let cause = match root.scalar().and_then(key_without_space) {
            Some(key) => missing_space(key),
            None => String::from("expected a mapping, with lines such as `name: value`"),
        };
        return Err(Unreadable::at_line(root.position.line, cause));
    }

    // YAML takes a comment in JSON for a part of the next name.
    if text.trim_start().starts_with('{') && has_json_comment(&root) {
        json?;
    }

    let reader = Reader {
        tags,
        is_json,
        templates,
    };
    let read_variable =
        |(key, node): &(Node, Node)| Ok((read_name(key)?, key.position.line, reader.read(node)?));
    merge_pairs(&root)?.into_iter().map(read_variable).collect()
}

/// Returns the value of any YAML document, as Ansible's `from_yaml` does.
pub fn read_value(text: &str) -> Result<Typed, Unreadable> {
    let (root, tags) = read_with_unsafe(text)?;
    let reader = Reader {
        tags,
        is_json: false,
        templates: Templates::Literal,
    };
    reader.read(&root)
}

fn has_json_comment(node: &Node) -> bool {
    let is_comment = |word: &str| word.starts_with("//") || word.starts_with("/*");
    let keys = node.pairs().iter().map(|(key, _)| key);
    node.plain()
        .is_some_and(|text| text.split(' ').any(is_comment))
        || keys.chain(node.children()).any(has_json_comment)
}

fn read_name(key: &Node) -> Result<String, Unreadable> {
    let is_mistyped =
        |letter: char| letter.is_whitespace() || !letter.is_ascii() && !letter.is_alphanumeric();
    match key.scalar() {
        Some(name) if !name.contains(is_mistyped) => Ok(name.to_owned()),
        Some(_) | None => Err(Unreadable::at_line(
            key.position.line,
            "the name of a variable must be one word; look for a space, a no-break space or a typographic quote",
        )),
    }
}

/// Returns the pairs of a mapping after those that `<<` merges into it. Later pairs override earlier ones.
pub fn merge_pairs(mapping: &Node) -> Result<Vec<&(Node, Node)>, Unreadable> {
    let is_merge = |(key, _): &&(Node, Node)| key.plain() == Some("<<");
    let (merges, own): (Vec<_>, Vec<_>) = mapping.pairs().iter().partition(is_merge);

    let mut pairs = Vec::new();
    for (key, merged) in merges {
        let sources = if let Value::List(items) = &merged.value {
            items.as_slice()
        } else {
            std::slice::from_ref(merged)
        };

        // In a list of mappings, the first one wins.
        for source in sources.iter().rev() {
            if !source.is_map() {
                return Err(Unreadable::at_line(
                    key.position.line,
                    "`<<` needs a mapping or a list of mappings",
                ));
            }
            pairs.extend(merge_pairs(source)?);
        }
    }

    pairs.extend(own);
    Ok(pairs)
}

struct Reader {
    tags: ScalarTags,
    is_json: bool,
    templates: Templates,
}

impl Reader {
    fn read(&self, node: &Node) -> Result<Typed, Unreadable> {
        let line = node.position.line;
        match &node.value {
            Value::Null => match self.tags.get(&node.position).map(String::as_str) {
                None | Some("!!null" | "!unsafe" | INSIDE_UNSAFE) => Ok(Typed::Null),
                Some(_) => Err(Unreadable::at_line(line, UNSUPPORTED_TAG)),
            },
            Value::Scalar { text, plain } => self.read_scalar(node, text, *plain),
            Value::Bytes(_) => Ok(Typed::Unusable {
                line,
                reason: "is binary; store it in Base64, without the tag",
            }),
            Value::Invalid(_) => Err(Unreadable::at_line(
                line,
                "a value does not have the type of its tag",
            )),
            Value::List(items) => {
                let items = items.iter().map(|item| self.read(item));
                items.collect::<Result<_, _>>().map(Typed::List)
            }
            Value::Map(_) => {
                let read_pair =
                    |(key, item): &(Node, Node)| Ok((self.read_key(key)?, self.read(item)?));
                let pairs = merge_pairs(node)?.into_iter().map(read_pair);
                pairs.collect::<Result<_, _>>().map(Typed::Map)
            }
        }
    }

    fn read_key(&self, key: &Node) -> Result<Typed, Unreadable> {
        let typed = self.read(key)?;
        if matches!(typed, Typed::List(_) | Typed::Map(_)) {
            let cause =
                "a list or a mapping is used as a name; put a value that begins with {{ in quotes";
            return Err(Unreadable::at_line(key.position.line, cause));
        }

        // Ansible does not evaluate the keys of a mapping.
        if let (Typed::Unusable { .. } | Typed::Template(_), Some(text)) = (&typed, key.scalar()) {
            return Ok(Typed::Text(text.to_owned()));
        }
        Ok(typed)
    }

    fn read_scalar(&self, node: &Node, text: &str, is_plain: bool) -> Result<Typed, Unreadable> {
        let line = node.position.line;
        let unusable = |reason| Ok(Typed::Unusable { line, reason });

        let tag = self.tags.get(&node.position).map(String::as_str);
        let converted = match tag {
            Some("!vault") if self.templates == Templates::Marked => {
                return unusable(
                    "is encrypted by Ansible Vault; list it in `secrets`, and pass its plain text to `--secrets`",
                );
            }
            Some("!vault") => {
                return unusable(
                    "is encrypted by Ansible Vault; store the secret in a key, and read it with `get`",
                );
            }
            None if self.templates == Templates::Marked && text.starts_with("ENC[AES256_GCM,") => {
                return unusable(
                    "is encrypted by sops; list it in `secrets`, and pass its plain text to `--secrets`",
                );
            }
            None | Some("!!str") if self.templates == Templates::Marked && has_template(text) => {
                Some(Typed::Template(text.to_owned()))
            }
            None | Some("!!str") if self.templates == Templates::Refused && has_template(text) => {
                return unusable(HAS_TEMPLATE);
            }
            None | Some("!unsafe" | INSIDE_UNSAFE) if is_plain => self.resolve(text, line),
            Some("!unsafe") if self.resolve(text, line).is_some() => {
                return unusable(
                    "is a number or a flag whose quotes Ansible ignores after `!unsafe`; remove the tag",
                );
            }
            None | Some("!!str" | "!unsafe" | INSIDE_UNSAFE) => None,
            Some("!!bool") => parse_bool(text).map(Typed::Bool),
            Some("!!int") => resolve_number(text, line),
            Some("!!float") => text.replace('_', "").parse().ok().map(Typed::Float),
            Some(_) => return Err(Unreadable::at_line(line, UNSUPPORTED_TAG)),
        };
        Ok(converted.unwrap_or_else(|| Typed::Text(text.to_owned())))
    }

    /// Returns the value of a scalar without quotes, unless it is text.
    fn resolve(&self, text: &str, line: usize) -> Option<Typed> {
        match text {
            "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
                Some(Typed::Bool(true))
            }
            "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
                Some(Typed::Bool(false))
            }
            ".nan" | ".NaN" | ".NAN" => Some(Typed::Float(f64::NAN)),
            _ if self.is_json && text.contains(['e', 'E']) => text.parse().ok().map(Typed::Float),
            _ if is_date(text) => Some(Typed::Date(text.to_owned())),
            _ if is_timestamp(text) => Some(Typed::Unusable {
                line,
                reason: "is a timestamp, which Ansible would print in another form; put it in quotes",
            }),
            _ => resolve_number(text, line),
        }
    }
}

fn has_template(text: &str) -> bool {
    text.contains("{{") || text.contains("{%") || text.contains("{#") && text.contains("#}")
}

fn is_date(text: &str) -> bool {
    let has_only_digits = text
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'-');
    has_only_digits && text.split('-').map(str::len).eq([4, 2, 2])
}

/// Returns whether a text is a date with a time, such as `2001-12-14T21:59:43Z`.
fn is_timestamp(text: &str) -> bool {
    let Some((date, time)) = text.split_once(['T', 't', ' ']) else {
        return false;
    };
    let has_three_numbers = |text: &str, separator| {
        text.split(separator).count() == 3 && text.split(separator).all(|part| is_digits(part, 10))
    };

    let clock = time.split(['.', 'Z', '+', '-']).next().unwrap_or_default();
    date.find('-') == Some(4)
        && has_three_numbers(date, '-')
        && has_three_numbers(clock.trim(), ':')
}

fn resolve_number(text: &str, line: usize) -> Option<Typed> {
    let unsigned = text.trim_prefix(['-', '+']);
    let sign: i8 = if text.starts_with('-') { -1 } else { 1 };
    if matches!(unsigned, ".inf" | ".Inf" | ".INF") {
        return Some(Typed::Float(f64::from(sign) * f64::INFINITY));
    }

    // `.5` is a number, but `-.5` is not.
    let first_digits = text.strip_prefix('.').unwrap_or(unsigned);
    if !first_digits.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    if let Some((whole, fraction)) = unsigned.split_once('.') {
        return parse_float(whole, fraction).map(|number| Typed::Float(f64::from(sign) * number));
    }

    let (digits, radix) = match unsigned.as_bytes() {
        [b'0', b'x', ..] => (&unsigned[2..], 16),
        [b'0', b'b', ..] => (&unsigned[2..], 2),
        [b'0', ..] => (unsigned, 8),
        _ if unsigned.contains(':') => {
            return parse_base_60(unsigned).map(|number| Typed::Integer(i128::from(sign) * number));
        }
        _ => (unsigned, 10),
    };
    if !is_digits(digits, radix) {
        return None;
    }

    Some(
        match i128::from_str_radix(&digits.replace('_', ""), radix) {
            Ok(number) => Typed::Integer(i128::from(sign) * number),
            Err(_) => Typed::Unusable {
                line,
                reason: "is too large a number; put it in quotes",
            },
        },
    )
}

/// Parses the parts before and after the point. An exponent needs a sign, so `1.0e3` is text.
fn parse_float(whole: &str, fraction: &str) -> Option<f64> {
    let exponent = fraction
        .split_once(['e', 'E'])
        .map(|(_, exponent)| exponent);
    if exponent.is_some_and(|exponent| !exponent.starts_with(['-', '+']) || exponent.contains('_'))
    {
        return None;
    }

    let decimal = if whole.contains(':') {
        format!("{}.{fraction}", parse_base_60(whole)?)
    } else {
        format!("{whole}.{fraction}")
    };
    decimal.replace('_', "").parse().ok()
}

/// Parses a number such as `1:30`, which is 90.
fn parse_base_60(text: &str) -> Option<i128> {
    let (first, rest) = text.split_once(':')?;
    let first = first.replace('_', "").parse::<i128>().ok()?;
    rest.split(':').try_fold(first, |total, part| {
        let digit = part.parse::<i128>().ok()?;
        if part.len() > 2 || !is_digits(part, 10) || digit >= 60 {
            return None;
        }
        total.checked_mul(60)?.checked_add(digit)
    })
}

fn is_digits(text: &str, radix: u32) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|letter| letter == '_' || letter.is_digit(radix))
}
