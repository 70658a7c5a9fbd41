//! Finds variables that only the loop of an Ansible task would set.
//!
//! Reading one is an error, but `default` and `is defined` hide that, and the file then lacks a part.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_template::site::{SiteVars, Uses, is_reserved};
use oxetcd_template::source::{KEYWORDS, Tag, list_tags};

use super::Check;
use crate::diagnostic::findings::Findings;
use crate::inventory::variables::is_defined;

/// The variable that Ansible sets in a loop, unless `loop_var` gives it another name.
const ITEM: &str = "item";

/// The names that the template engine provides.
const PROVIDED: [&str; 8] = [
    "ansible_host",
    "ansible_managed",
    "backends",
    "host",
    "kwargs",
    "loop",
    "template_path",
    "varargs",
];

/// The tokens of the filters and tests that accept an undefined name.
const GUARDS: [&[&str]; 5] = [
    &["|", "default"],
    &["|", "d"],
    &["is", "defined"],
    &["is", "not", "defined"],
    &["is", "undefined"],
];

/// Checks a template in `file`. `locate` maps a line of `text`, if one is known, to that of the file.
pub(crate) fn check(
    file: &str,
    text: &str,
    uses: &Uses,
    vars: &SiteVars,
    locate: impl Fn(Option<usize>) -> usize,
    findings: &mut Findings,
) {
    // Without a host, the service gets none of the groups' variables.
    if vars.targets.is_empty() {
        return;
    }

    let tags = list_tags(text);
    let optional = list_optional(&tags);
    let indexes = locate_indexes(&tags);
    for name in &uses.words {
        let is_built_in = is_reserved(name) || PROVIDED.contains(&name.as_str());
        if is_built_in || is_defined(vars, name) || vars.secrets.contains(name) {
            continue;
        }

        // `reads` lacks a name that the template assigns anywhere, and has those that only its variables read.
        let is_never_assigned = uses.reads.contains(name);
        let line = if name == ITEM {
            find_free_item(&tags)
        } else if is_never_assigned && !optional.contains(name.as_str()) {
            indexes.get(name.as_str()).copied()
        } else {
            None
        };
        if line.is_none() && !(name == ITEM && is_never_assigned) {
            continue;
        }

        let message = format!(
            "{name} is undefined, which `default` or `is defined` would hide; define it, \
             or replace the loop of an Ansible task that sets it with {{% for {name} in ... %}}"
        );
        findings.report(Check::LoopVariable, file, locate(line), message);
    }
}

/// Returns the first line that reads `item` outside the template's own loops over that name.
fn find_free_item(tags: &[Tag<'_>]) -> Option<usize> {
    // Whether each open loop assigns `item`.
    let mut loops = Vec::new();

    for tag in tags {
        let is_in_loop = loops.contains(&true);
        let mut expression = tag.tokens.as_slice();

        match tag.keyword() {
            Some("for") => {
                let (names, rest) = split_at_name(expression, "in").next()?;
                loops.push(reads_item(names));
                expression = rest.split(|token| *token == "if").next()?;
            }
            Some("endfor") => {
                loops.pop();
            }
            Some("if" | "elif") | None => {}
            Some("set") if !reads_item(expression.split(|token| *token == "=").next()?) => {}
            // Give up at any other statement that may assign the name.
            Some(_) if expression.contains(&ITEM) => return None,
            Some(_) => {}
        }

        if !is_in_loop && reads_item(expression) {
            return Some(tag.line);
        }
    }
    None
}

/// Returns whether an expression has `item` other than as an attribute or as a keyword argument.
fn reads_item(expression: &[&str]) -> bool {
    split_at_name(expression, ITEM).any(|(before, after)| {
        let is_argument = after.starts_with(&["="]) && !after.starts_with(&["=", "="]);
        !before.ends_with(&["."]) && !is_argument
    })
}

/// Lists the names that a template expects may be undefined, because it tests them or gives them a default.
fn list_optional<'a>(tags: &[Tag<'a>]) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    for Tag { tokens, .. } in tags {
        for (at, name) in tokens.iter().enumerate() {
            let after = &tokens[at + 1..];
            if GUARDS.iter().any(|guard| after.starts_with(guard)) {
                names.insert(*name);
            }
        }
    }
    names
}

/// Returns the first line in which each name looks something up, as in `ports[name]` or `ports.get(name)`.
fn locate_indexes<'a>(tags: &[Tag<'a>]) -> BTreeMap<&'a str, usize> {
    let ends_operand = |letter: char| letter.is_alphanumeric() || "_])".contains(letter);

    let mut lines = BTreeMap::new();
    for Tag { tokens, line, .. } in tags {
        for (at, name) in tokens.iter().enumerate() {
            let is_index = match &tokens[..at] {
                [.., subject, "["] => {
                    subject.ends_with(ends_operand) && !KEYWORDS.contains(subject)
                }
                before => before.ends_with(&[".", "get", "("]),
            };
            if is_index {
                lines.entry(*name).or_insert(*line);
            }
        }
    }
    lines
}

/// Returns the tokens before and after each occurrence of `name`.
fn split_at_name<'a>(
    tokens: &'a [&'a str],
    name: &'a str,
) -> impl Iterator<Item = (&'a [&'a str], &'a [&'a str])> {
    let positions = (0..tokens.len()).filter(move |at| tokens[*at] == name);
    positions.map(move |at| (&tokens[..at], &tokens[at + 1..]))
}
