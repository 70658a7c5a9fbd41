//! Reads the settings of `ansible.cfg` that change what a template prints.

use oxetcd_template::site::VarValue;

use crate::diagnostic::findings::Findings;
use crate::load::sources::{ANSIBLE_CONFIG, Sources};

const UNSUPPORTED_BANNER: &str = "in ansible.cfg has a time or a placeholder that a site lacks; set ansible_managed in group_vars/all.yml";

/// The placeholders and escapes of a banner, each with its replacement.
const BANNER_ESCAPES: [(&str, &str); 4] = [
    ("{{", "{"),
    ("}}", "}"),
    ("%%", "%"),
    ("{file}", "{{ template_path }}"),
];

/// Refuses a file with which Ansible combines variables differently.
pub(super) fn check(sources: &Sources, findings: &mut Findings) {
    if let Some((line, value)) = find_setting(&read_text(sources), "hash_behaviour")
        && value == "merge"
    {
        let message =
            "a site replaces whole variables; use the filter `combine`, and remove hash_behaviour";
        findings.error(ANSIBLE_CONFIG, line, message);
    }
}

/// Returns the value that the file gives to `ansible_managed`.
pub(super) fn read_banner(sources: &Sources) -> Option<VarValue> {
    let (_, value) = find_setting(&read_text(sources), "ansible_managed")?;
    Some(to_banner(&value))
}

fn read_text(sources: &Sources) -> String {
    let file = sources.files.get(ANSIBLE_CONFIG);
    file.map(|file| String::from_utf8_lossy(&file.bytes).into_owned())
        .unwrap_or_default()
}

/// Returns the line and the value of a setting in `[defaults]`, by the rules of Python's `configparser`.
fn find_setting(text: &str, name: &str) -> Option<(usize, String)> {
    let mut lines = (1..)
        .zip(text.lines())
        .filter_map(|(number, line)| Some((number, strip_comment(line)?)));

    let mut is_in_defaults = false;
    let (number, indent, first) = loop {
        let (number, line) = lines.next()?;
        if let Some(section) = line.trim_start().strip_prefix('[') {
            is_in_defaults = section.starts_with("defaults]");
        } else if let Some((key, value)) = line.split_once(['=', ':'])
            && is_in_defaults
            && key.trim().eq_ignore_ascii_case(name)
        {
            break (number, count_indent(line), value);
        }
    };

    // The value continues on the lines that are indented further.
    let continued = lines.take_while(|(_, line)| line.is_empty() || count_indent(line) > indent);
    let mut parts = vec![first.trim()];
    parts.extend(continued.map(|(_, line)| line.trim()));
    Some((number, unquote(parts.join("\n").trim_end()).to_owned()))
}

/// Returns a line without its comment, or `None` if the whole line is a comment.
fn strip_comment(line: &str) -> Option<&str> {
    if line.trim_start().starts_with(['#', ';']) {
        return None;
    }

    let comment = [" ;", "\t;"]
        .into_iter()
        .filter_map(|start| line.find(start))
        .min();
    Some(line[..comment.unwrap_or(line.len())].trim_end())
}

fn count_indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

fn unquote(value: &str) -> &str {
    let content = ['"', '\'']
        .into_iter()
        .find_map(|quote| value.strip_circumfix(quote, quote));
    content
        .filter(|content| !content.ends_with('\\'))
        .unwrap_or(value)
}

/// Expands the setting as Ansible does, which passes it through `str.format` and `strftime` before it evaluates tags.
fn to_banner(setting: &str) -> VarValue {
    let mut banner = String::new();
    let mut rest = setting;

    while let Some(start) = rest.find(['{', '}', '%']) {
        let known = BANNER_ESCAPES
            .into_iter()
            .find(|(escape, _)| rest[start..].starts_with(*escape));
        let Some((escape, replacement)) = known else {
            return VarValue::Unusable(UNSUPPORTED_BANNER.to_owned());
        };
        banner += &rest[..start];
        banner += replacement;
        rest = &rest[start + escape.len()..];
    }
    banner += rest;

    if banner.contains('{') {
        VarValue::Template(banner)
    } else {
        VarValue::Text(banner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected texts are the output of ansible-core 2.19.
    #[test]
    fn a_banner_is_read_as_ansible_reads_it() {
        for (lines, expected) in [
            ("ansible_managed = a;b # c ; d", "a;b # c"),
            ("Ansible_Managed: \"100%% = ours\"\r\n", "100% = ours"),
            ("ansible_managed = a\n# b\n\n  c\n\nforks = 1", "a\n\nc"),
            ("  ansible_managed = a\n  forks = 1", "a"),
        ] {
            let text = format!("[other]\nansible_managed = x\n[defaults]\n{lines}");
            let (line, value) = find_setting(&text, "ansible_managed").expect(lines);
            assert_eq!(
                (line, to_banner(&value)),
                (4, VarValue::Text(expected.into()))
            );
        }
    }

    #[test]
    fn a_banner_may_have_tags_but_nothing_of_the_client() {
        assert_eq!(
            to_banner("{{{{ a }}}} {file}"),
            VarValue::Template("{{ a }} {{ template_path }}".into())
        );
        for setting in ["on {host}", "by {uid}", "in %Y"] {
            assert!(to_banner(setting).find_unusable().is_some(), "{setting}");
        }
    }
}
