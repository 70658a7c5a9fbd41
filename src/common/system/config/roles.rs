//! The first roles of a cluster with managed TLS, in YAML: `NAME: {read: [PATTERN, ...], write: [PATTERN, ...]}`.

use std::collections::BTreeMap;

use oxetcd_base::access::ranges::KeyRange;
use oxetcd_base::access::{
    Change, Permissions, ROOT, Refusal, Rules, check_plain_name, host_variable,
};
use oxetcd_base::yaml::node::{Entry, Node};
use oxetcd_base::yaml::report::{Report, quoted};

/// The most patterns of a role, and the longest one in bytes. Each also becomes a range of v3 keys, which have higher limits.
const PATTERNS_MAX: usize = 1000;
const PATTERN_BYTES_MAX: usize = 1024;

/// Reads the roles of a mapping. A role may read what it may write, since locks need both.
pub fn read(node: &Node, report: &mut Report) -> BTreeMap<String, Permissions> {
    let mut rules = Rules::default();
    for role in node.entries("the roles", report) {
        let change = Change::CreateRole {
            name: role.written.to_owned(),
            permissions: read_role(&role, report),
        };
        if let Err(refusal) = check_name(role.written).and_then(|()| rules.apply(&change)) {
            report.error(role.position, refusal.to_string());
        }
    }
    rules.roles
}

fn check_name(name: &str) -> Result<(), Refusal> {
    if name == ROOT {
        return Err(Refusal::RootRole);
    }
    check_plain_name(name, &['/', ':'])
}

fn read_role(role: &Entry<'_>, report: &mut Report) -> Permissions {
    let (mut permissions, what) = (
        Permissions::default(),
        format!("the role {}", quoted(role.written)),
    );
    for entry in role.value.entries(&what, report) {
        if !matches!(entry.written, "read" | "write") {
            let key = quoted(entry.written);
            report.error(
                entry.position,
                format!("unknown key {key} in {what}: expected read or write"),
            );
            continue;
        }
        for pattern in entry.texts(entry.written, report) {
            let text = pattern.value;
            if text.len() > PATTERN_BYTES_MAX || text.trim_suffix('*').contains('*') {
                let expected = format!("at most {PATTERN_BYTES_MAX} bytes, with * only at the end");
                report.error(
                    pattern.position,
                    format!("{} is not a pattern: expected {expected}", quoted(&text)),
                );
            }
            let range = KeyRange::of_pattern(&text);
            if range.mentions_host() && !range.is_template() {
                report.error(pattern.position, host_variable::AMBIGUOUS);
            }
            permissions
                .write
                .extend((entry.written == "write").then(|| text.clone()));
            permissions.read.insert(text);
        }
    }
    if permissions.read.len() > PATTERNS_MAX {
        report.error(
            role.position,
            format!("{what} has more than {PATTERNS_MAX} patterns"),
        );
    }
    permissions
}
