//! Refuses references to the site's variables that would reach a host unevaluated.

use std::borrow::Cow;

use oxetcd_template::site::SiteVars;

use super::Check;
use crate::content::decode;
use crate::diagnostic::find_line;
use crate::diagnostic::findings::Findings;
use crate::diagnostic::spelling::count_mentions;
use crate::inventory::variables::is_defined;
use crate::service::paths::Content;
use crate::service::{Field, Service};
use crate::settings::Kind;

pub(crate) fn check(service: &Service<'_>, vars: &SiteVars, findings: &mut Findings) {
    for path in service.paths.values() {
        let Content::File {
            source, template, ..
        } = path.content
        else {
            continue;
        };
        let Some(text) = decode(&source.bytes) else {
            continue;
        };
        let is_utf8 = matches!(text, Cow::Borrowed(_));

        if template.is_none() {
            if let Some(index) = text.lines().position(|line| has_tag(line, vars)) {
                let message = "the file would be copied with this tag in it; add .j2 to its name, and put a literal tag into {% raw %}";
                let check = if is_utf8 {
                    Check::TagInCopiedFile
                } else {
                    Check::NonUtf8File
                };
                findings.report(check, &path.file, index + 1, message);
            }
        } else if let Some(line) = find_unopened_tag(&text, vars) {
            findings.report(
                Check::UnopenedTag,
                &path.file,
                line,
                "this tag lacks a brace; begin it with {{, or put literal text into {% raw %}",
            );
        }
    }

    for field in &service.fields {
        if let Some(line) = find_unopened_tag(&field.text, vars) {
            findings.report(
                Check::UnopenedTag,
                &service.file,
                service.locate(field, Some(line)),
                "this tag lacks a brace; begin it with {{",
            );
        }
        if let Some(name) = find_shell_variable(field, vars) {
            let line = find_line(&field.text, |line| line.contains(name));
            findings.report(
                Check::ShellVariable,
                &service.file,
                service.locate(field, Some(line)),
                format!("${name} is empty in the shell; write {{{{ {name} }}}}"),
            );
        }
    }
}

/// Returns whether a line prints or tests one of the site's variables. Other tags may belong to another program.
fn has_tag(line: &str, vars: &SiteVars) -> bool {
    let starts_with_variable = |expression: &str| {
        let expression = expression.trim_start_matches([' ', '-']);
        expression.starts_with("host.address") || is_variable(split_name(expression).0, vars)
    };
    let is_statement = line.contains("{%");
    let follows = |start: &str| line.split(start).skip(1).any(starts_with_variable);

    follows("{{")
        || (is_statement && (line.contains("backends(") || follows(" if ") || follows(" in ")))
}

/// Returns the line of a tag such as `{ version }}`.
fn find_unopened_tag(text: &str, vars: &SiteVars) -> Option<usize> {
    if text.contains("endraw") {
        return None;
    }

    let is_tag = |after_brace: &str| {
        let (name, rest) = split_name(after_brace.trim_start());
        rest.trim_start().starts_with("}}") && is_variable(name, vars)
    };
    let index = text.lines().position(|line| {
        let has_single_brace = |(start, _): (usize, &str)| {
            !line[..start].ends_with(['{', '$']) && is_tag(&line[start + 1..])
        };
        line.match_indices('{').any(has_single_brace)
            && line.matches('}').count() > line.matches('{').count()
    })?;
    Some(index + 1)
}

/// Returns a variable of the site that a command reads as `$name`, and cannot have assigned.
fn find_shell_variable<'f>(field: &'f Field, vars: &SiteVars) -> Option<&'f str> {
    let text = &field.text;
    let may_import = text
        .split_whitespace()
        .any(|word| matches!(word, "." | "source" | "eval" | "export"));
    let may_be_literal = text.contains('\'') || text.contains("\\$");
    if field.kind != Kind::Command || may_import || may_be_literal {
        return None;
    }

    let names = Vec::from_iter(
        text.split('$')
            .skip(1)
            .map(|rest| split_name(rest.trim_prefix('{')).0),
    );
    names.iter().copied().find(|name| {
        let may_be_inherited = !name.contains(char::is_lowercase) || name.ends_with("_proxy");
        let is_assigned = text.contains(&format!("{name}="))
            || count_mentions(text, "for") + count_mentions(text, "read") > 0;
        is_variable(name, vars) && !may_be_inherited && !is_assigned
    })
}

fn is_variable(name: &str, vars: &SiteVars) -> bool {
    let is_built_in = name.starts_with("inventory_hostname")
        || matches!(name, "hostvars" | "group_names" | "ansible_managed");
    is_built_in || is_defined(vars, name) || vars.secrets.contains(name)
}

/// Splits a text after its leading identifier.
fn split_name(text: &str) -> (&str, &str) {
    let end = text.find(|letter: char| !letter.is_alphanumeric() && letter != '_');
    text.split_at(end.unwrap_or(text.len()))
}
