//! Warns of variables that only the loop of an Ansible task would set.
//!
//! Reading one is an error, but `default` and `is defined` hide that, and the file then lacks a part.

use oxetcd_template::site::{SiteVars, Uses, is_reserved};

use super::Check;
use crate::diagnostic::findings::Findings;
use crate::diagnostic::spelling::count_mentions;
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

/// The filters and tests that accept an undefined name, without their spaces.
const GUARDS: [&str; 5] = [
    "|default",
    "|d(",
    "isdefined",
    "isnotdefined",
    "isundefined",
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
    for name in &uses.words {
        let is_built_in = is_reserved(name) || PROVIDED.contains(&name.as_str());
        if is_built_in || is_defined(vars, name) || vars.secrets.contains(name) {
            continue;
        }

        // `reads` lacks a name that the template assigns anywhere, and has those that only its variables read.
        let is_never_assigned = uses.reads.contains(name);
        let line = if name == ITEM {
            find_free_item(&tags)
        } else if is_never_assigned && !is_optional(&tags, name) {
            let found = tags.iter().find(|(_, tag)| is_index(tag, name));
            found.map(|(line, _)| *line)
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
fn find_free_item(tags: &[(usize, &str)]) -> Option<usize> {
    // Whether each open loop assigns `item`.
    let mut loops = Vec::new();

    for (line, tag) in tags {
        let statement = tag.strip_prefix('%').unwrap_or_default();
        let mut words = statement.trim_start_matches(['-', '+']).split_whitespace();
        let is_in_loop = loops.contains(&true);
        let mut expression = *tag;

        match words.next().map(|word| word.trim_end_matches(['-', '+'])) {
            Some("for") => {
                let (names, rest) = statement.split_once(" in ")?;
                loops.push(reads_item(names));
                expression = rest.split(" if ").next()?;
            }
            Some("endfor") => {
                loops.pop();
            }
            Some("if" | "elif") | None => {}
            // Give up at literal text, and at any other statement that may assign the name.
            Some("raw") => return None,
            Some("set") if !reads_item(statement.split('=').next()?) => {}
            Some(_) if count_mentions(statement, ITEM) > 0 => return None,
            Some(_) => {}
        }

        if !is_in_loop && reads_item(expression) {
            return Some(*line);
        }
    }
    None
}

/// Returns whether an expression has `item` other than as an attribute, as a keyword argument or in a string.
fn reads_item(expression: &str) -> bool {
    let mut code = expression.split(['\'', '"']).step_by(2);
    code.any(|part| {
        let names = part.replace(".item", ".").replace("item=", "=");
        count_mentions(&names, ITEM) > 0
    })
}

/// Returns whether a template expects that `name` may be undefined, because it tests the name or gives it a default.
fn is_optional(tags: &[(usize, &str)], name: &str) -> bool {
    let mut mentions = tags.iter().flat_map(|(_, tag)| split_at_name(tag, name));
    mentions.any(|(_, after)| {
        let after = String::from_iter(after.split_whitespace());
        GUARDS.iter().any(|guard| after.starts_with(guard))
    })
}

/// Returns whether a tag looks something up by `name`, as in `ports[name]` or `ports.get(name)`.
fn is_index(tag: &str, name: &str) -> bool {
    split_at_name(tag, name).any(|(before, _)| {
        let before = before.trim_end();
        let is_subscript = before
            .strip_suffix('[')
            .is_some_and(|rest| rest.ends_with(is_word) || rest.ends_with([']', ')']));
        is_subscript || before.ends_with(".get(")
    })
}

/// Returns the text before and after each occurrence of the whole name in a tag.
fn split_at_name<'a>(tag: &'a str, name: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    tag.match_indices(name)
        .map(move |(start, _)| (&tag[..start], &tag[start + name.len()..]))
        .filter(|(before, after)| !before.ends_with(is_word) && !after.starts_with(is_word))
}

fn is_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Lists the expressions and statements of a template, each with its first line.
fn list_tags(text: &str) -> Vec<(usize, &str)> {
    let mut tags = Vec::new();
    let mut line = 1;
    let mut rest = text;

    while let Some(start) = rest.find('{') {
        line += rest[..start].matches('\n').count();
        rest = &rest[start + 1..];

        let closing = match rest.chars().next() {
            Some('{') => "}}",
            Some('%') => "%}",
            Some('#') => "#}",
            Some(_) | None => continue,
        };
        let tag = rest.split(closing).next().unwrap_or_default();
        if closing != "#}" {
            tags.push((line, tag));
        }

        line += tag.matches('\n').count();
        rest = &rest[tag.len()..];
    }
    tags
}
