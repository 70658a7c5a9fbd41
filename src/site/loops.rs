//! Warns of variables that only the loop of an Ansible task would set.
//!
//! Reading one is an error, but `default` and `is defined` hide that, and the file then lacks a part.

use super::checks::Check;
use super::diagnostic::Findings;
use super::spelling::count_mentions;
use super::variables::is_defined;
use crate::template::site::{SiteVars, Uses, is_reserved};

/// The variables that Ansible sets in a loop, unless `loop_var` gives `item` another name.
const LOOP_VARIABLES: [&str; 4] = [
    "item",
    "ansible_loop",
    "ansible_loop_var",
    "ansible_index_var",
];

/// The names that the template engine provides.
const PROVIDED: [&str; 7] = [
    "ansible_managed",
    "backends",
    "host",
    "kwargs",
    "loop",
    "template_path",
    "varargs",
];

/// Checks a template in `file`. `locate` maps a line of `text`, if one is known, to that of the file.
pub(super) fn check(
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
    for name in &uses.reads {
        let is_built_in = is_reserved(name) || PROVIDED.contains(&name.as_str());
        if is_built_in || is_defined(vars, name) || vars.secrets.contains(name) {
            continue;
        }

        let mut mentions = tags.iter().filter(|(_, tag)| count_mentions(tag, name) > 0);
        let line = if LOOP_VARIABLES.contains(&name.as_str()) {
            mentions.next().map(|(line, _)| *line)
        } else if let Some((line, _)) = mentions.find(|(_, tag)| is_index(tag, name))
            && !text.contains(&format!("{name} is defined"))
        {
            Some(*line)
        } else {
            continue;
        };

        let message = format!(
            "{name} is undefined, because a site has no task whose loop would set it, and `default` would hide that; \
             define it, or write the loop with {{% for {name} in ... %}}"
        );
        findings.report(Check::LoopVariable, file, locate(line), message);
    }
}

/// Returns whether a tag looks something up by `name`, as in `ports[name]` or `ports.get(name)`.
fn is_index(tag: &str, name: &str) -> bool {
    let is_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    tag.match_indices(name).any(|(start, _)| {
        let before = tag[..start].trim_end();
        let is_subscript = before
            .strip_suffix('[')
            .is_some_and(|rest| rest.ends_with(is_word) || rest.ends_with([']', ')']));
        let is_whole_name = !tag[start + name.len()..].starts_with(is_word);
        is_whole_name && (is_subscript || before.ends_with(".get("))
    })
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
            Some(_) | None => continue,
        };
        tags.push((line, rest.split(closing).next().unwrap_or_default()));
    }
    tags
}
