//! Finds template conditions that test a key's raw text, where even "false" is truthy. This module does no I/O.

use std::collections::BTreeSet;

use oxetcd_base::util::user_file::excerpt;

use super::source::{Tag, list_tags};

/// Filters that return a string when they are given a string.
const KEEP_TEXT: [&str; 7] = ["d", "default", "lower", "safe", "string", "trim", "upper"];

/// Returns a note for each condition that tests the result of `get` without converting it. The
/// result is a string, so even "false" is truthy.
///
/// The caller must validate the template first, because this function recurses without a depth
/// limit of its own.
pub fn find_bare_conditions(name: &str, text: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut variables = BTreeSet::new();

    for Tag { line, tokens, .. } in list_tags(text) {
        for at in (0..tokens.len()).filter(|at| matches!(tokens[*at], "if" | "elif")) {
            let (condition, _) =
                split_before(&tokens[at + 1..], &["if", "else", "recursive", ",", ":"]);
            warnings.extend(find_bare(condition, &variables).iter().map(|operand| {
                format!(
                    "{name}:{line}: the condition `{}` is true for \"false\" and \"0\" too; that is correct for ordinary \
                     text, but add `| bool` if the key is a flag",
                    excerpt(operand)
                )
            }));
        }

        match tokens.as_slice() {
            ["set", variable, "=", value @ ..] if is_text(value, &variables) => {
                variables.insert(*variable)
            }
            ["set" | "for" | "with", variable, ..] => variables.remove(variable),
            _ => false,
        };
    }
    warnings
}

/// Returns the operands of a condition that test a key's value as a plain string, such as
/// `get('/a')` in `x and not get('/a')`. That is a likely mistake, because even "false" is truthy.
fn find_bare<'t>(mut tokens: &'t [&'t str], variables: &BTreeSet<&str>) -> Vec<String> {
    let mut found = Vec::new();
    while !tokens.is_empty() {
        let (mut operand, rest) = split_before(tokens, &["and", "or"]);
        while let ["not", negated @ ..] = operand {
            operand = negated;
        }

        match operand {
            ["(", inner @ .., ")"] if skip_parentheses(operand).is_empty() => {
                found.extend(find_bare(inner, variables))
            }
            _ if is_text(operand, variables) => found.push(operand.concat()),
            _ => {}
        }
        tokens = rest.get(1..).unwrap_or_default();
    }
    found
}

/// Returns whether an expression yields a key's raw text. `variables` names the variables that hold such text.
fn is_text(tokens: &[&str], variables: &BTreeSet<&str>) -> bool {
    let mut rest = match tokens {
        ["get", "(", ..] => skip_parentheses(&tokens[1..]),
        [variable, rest @ ..] if variables.contains(variable) => rest,
        _ => return false,
    };

    while let ["|", filter, after @ ..] = rest
        && KEEP_TEXT.contains(filter)
    {
        rest = skip_parentheses(after);
    }
    rest.is_empty()
}

fn skip_parentheses<'t>(tokens: &'t [&'t str]) -> &'t [&'t str] {
    match tokens {
        ["(", inner @ ..] => split_before(inner, &[]).1.get(1..).unwrap_or_default(),
        _ => tokens,
    }
}

/// Splits `tokens` just before the first terminator. A terminator is a token from `ends` outside
/// any brackets, or an unmatched closing bracket.
fn split_before<'t>(tokens: &'t [&'t str], ends: &[&str]) -> (&'t [&'t str], &'t [&'t str]) {
    let mut depth = 0;
    let end = tokens.iter().position(|token| {
        depth += i32::from("([{".contains(token)) - i32::from(")]}".contains(token));
        depth < 0 || depth == 0 && ends.contains(token)
    });
    tokens.split_at(end.unwrap_or(tokens.len()))
}
