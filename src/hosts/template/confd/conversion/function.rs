//! Translates the function calls of a Go template to Jinja. Most become method calls on the `confd` object.

use crate::confd::format::Format;

use super::expression::Expression;
use Kind::{Other, Pair, Pairs, SortedPairs, Text, Texts};

/// The type of an expression, as far as it is known before rendering.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Pair,
    Pairs,
    /// The key-value pairs that `sortKVByLength` returns. They have their own kind because confd's
    /// `reverse` works on them, but has no effect on `Pairs`.
    SortedPairs,
    Text,
    Texts,
    Other,
}

impl Kind {
    /// Returns the item type of this list type, or `Other` if `self` is not a known list type.
    pub(super) fn item(self) -> Self {
        match self {
            Pairs | SortedPairs => Pair,
            Texts => Text,
            Pair | Text | Other => Other,
        }
    }
}

/// A Jinja expression and its type. The text can be used as an operand without added parentheses.
#[derive(Clone, Debug)]
pub(super) struct Code {
    pub(super) text: String,
    pub(super) kind: Kind,
}

impl Code {
    pub(super) fn new(text: impl Into<String>, kind: Kind) -> Self {
        Self {
            text: text.into(),
            kind,
        }
    }
}

/// Translates a function call, or returns why that is impossible. `values` are the already translated `arguments`.
pub(super) fn call(
    name: &str,
    arguments: &[Expression],
    values: &[Code],
) -> Result<Code, &'static str> {
    let texts: Vec<&str> = values.iter().map(|value| value.text.as_str()).collect();
    let first = values.first().map_or(Other, |value| value.kind);
    if let ("printf", [Expression::Text(format), rest @ ..]) = (name, arguments) {
        Format::parse(format, rest.len())?;
    }

    let kind = match (name, values.len()) {
        ("not", 1) => return Ok(Code::new(format!("(not {})", texts[0]), Other)),
        ("and" | "or", 1..) => {
            return Ok(Code::new(
                format!("({})", texts.join(&format!(" {name} "))),
                Other,
            ));
        }
        ("map", count) if count.is_multiple_of(2) => {
            let pairs: Vec<String> = texts.chunks(2).map(|pair| pair.join(": ")).collect();
            return Ok(Code::new(format!("{{{}}}", pairs.join(", ")), Other));
        }
        // Keep the order, because confd's `reverse` has no effect on the result of `gets`.
        ("reverse", 1) if first == Pairs => return Ok(values[0].clone()),
        ("reverse", 1) if matches!(first, Texts | SortedPairs) => first,
        ("reverse", _) => {
            return Err(
                "confd reverses only some types of lists; use `| reverse` if that is meant",
            );
        }
        ("get", 1) => Pair,
        ("gets", 1) => Pairs,
        ("sortKVByLength", 1) => SortedPairs,
        ("getvs" | "ls" | "lsdir" | "sortByLength", 1) | ("split", 2) => Texts,
        ("base" | "dir" | "toUpper" | "toLower" | "base64Encode" | "base64Decode", 1)
        | ("getv" | "getenv" | "printf", 1..)
        | ("join" | "trimSuffix", 2)
        | ("replace", 4)
        | ("print" | "println" | "urlquery", _) => Text,
        ("slice", 1..=3) => first,
        ("index", 2) => first.item(),
        ("exists" | "json" | "jsonArray" | "atoi" | "parseBool" | "len", 1)
        | ("add" | "sub" | "mul" | "div" | "mod" | "seq" | "contains", 2)
        | ("ne" | "lt" | "le" | "gt" | "ge", 2)
        | ("eq" | "index", 2..) => Other,
        _ => return Err(refusal(name)),
    };

    Ok(Code::new(
        format!("confd.{name}({})", texts.join(", ")),
        kind,
    ))
}

fn refusal(name: &str) -> &'static str {
    match name {
        "datetime" => "the time would change the file, and run the command, at each rendering",
        "lookupIP" | "lookupIPV4" | "lookupIPV6" | "lookupSRV" => {
            "templates read keys only; store the addresses in a key"
        }
        "fileExists" => "templates read keys only",
        "cget" | "cgets" | "cgetv" | "cgetvs" => "encrypted values are not supported",
        "html" | "js" => "use `| e` or `| tojson`",
        _ => "no function of templates does the same with these arguments",
    }
}
