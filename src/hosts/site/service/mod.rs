//! Reads the directory of a service. Its settings may still contain variables.

pub(crate) mod links;
pub(crate) mod paths;

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::site_layout::is_valid_name;
use oxetcd_base::util::nearest::nearest;
use oxetcd_base::yaml::lines::find_scalar_line;
use oxetcd_base::yaml::node::Node;
use oxetcd_base::yaml::report::{Position, suggestion};
use oxetcd_hookfile::schema::field::list_values;
use oxetcd_template::site::Layer;

use crate::checks::{Check, Extent};
use crate::diagnostic::findings::Findings;
use crate::diagnostic::spelling::{count_mentions, is_misspelling};
use crate::inventory::variables::read_file;
use crate::load::sources::{Sources, is_ignored};
use crate::settings::document::{
    Document, Names, is_table, read_exemptions, read_names, read_pairs,
};
use crate::settings::{Kind, NAME_RULE, PATH, SERVICE, Setting, Shape};
use paths::{Content, Paths, read_paths};

const ENTRIES: [&str; 4] = ["service.yaml", "files", "defaults.yml", "vars.yml"];

/// The names of the fields of a setting with the syntax of `health`.
#[derive(Clone, Copy)]
pub(super) struct CheckFields {
    /// The setting's own name, which is also the field with the path or the command of a mapping.
    pub(super) name: &'static str,
    pub(super) headers: &'static str,
    pub(super) timeout: &'static str,
    pub(super) interval: &'static str,
}

pub(super) const HEALTH_FIELDS: CheckFields = CheckFields {
    name: "health",
    headers: "health.headers",
    timeout: "health.timeout",
    interval: "health.interval",
};

pub(super) const PRIMARY_FIELDS: CheckFields = CheckFields {
    name: "primary",
    headers: "primary.headers",
    timeout: "primary.timeout",
    interval: "primary.interval",
};

pub(super) const CHECKS: [CheckFields; 2] = [HEALTH_FIELDS, PRIMARY_FIELDS];

pub(super) struct Service<'s> {
    pub(super) name: &'s str,
    /// The path of `service.yaml`.
    pub(super) file: String,
    pub(super) text: String,
    pub(super) fields: Vec<Field>,
    pub(super) after: Names,
    pub(super) secrets: Names,
    pub(super) paths: Paths<'s>,
    pub(super) defaults: Layer,
    pub(super) overrides: Layer,
}

/// A scalar setting of a service or of one of its paths, or one item of a setting with several values.
pub(super) struct Field {
    /// The path that has the setting, or the name of a header. It is empty for any other setting.
    pub(super) path: String,
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) text: String,
    pub(super) is_template: bool,
    pub(super) position: Position,
}

impl Field {
    pub(super) fn new(
        document: &Document,
        path: &str,
        name: &'static str,
        kind: Kind,
        node: &Node,
    ) -> Self {
        Self {
            path: path.to_owned(),
            name,
            kind,
            text: node.scalar().unwrap_or_default().to_owned(),
            is_template: document.is_template(node),
            position: node.position,
        }
    }
}

/// Reads all services of the directory, whether or not the site runs them.
pub(super) fn read_services<'s>(
    sources: &'s Sources,
    findings: &mut Findings,
) -> BTreeMap<&'s str, Service<'s>> {
    let mut names = BTreeSet::new();
    for path in sources
        .list_below("services")
        .into_iter()
        .filter(|path| !is_ignored(path))
    {
        let mut parts = path.split('/');
        let message = match parts.next().zip(parts.next()) {
            None => String::from(
                "a service is a directory; move its settings to services/NAME/service.yaml",
            ),
            Some((name, _)) if !is_valid_name(name) => {
                format!("rename the directory {name}: a service needs {NAME_RULE}")
            }
            Some((_, entry)) if !ENTRIES.contains(&entry) => {
                format!(
                    "a service has only {}, so move or rename {entry}{}",
                    ENTRIES.join(", "),
                    suggestion(entry, ENTRIES)
                )
            }
            Some((name, _)) => {
                names.insert(name);
                continue;
            }
        };
        findings.error(&format!("services/{path}"), 1, message);
    }

    names
        .into_iter()
        .filter_map(|name| Some((name, Service::read(sources, name, findings)?)))
        .collect()
}

impl<'s> Service<'s> {
    fn read(sources: &'s Sources, name: &'s str, findings: &mut Findings) -> Option<Self> {
        let directory = format!("services/{name}");
        let file = format!("{directory}/service.yaml");
        let document = Document::read(sources, &file, SERVICE, true, findings)?;
        read_exemptions(
            &document.root,
            &Extent::Directory(directory.clone()),
            findings,
        );

        let mut fields = list_fields(&document, "", &document.root, SERVICE);
        for check in CHECKS {
            fields.extend(read_check_mapping(&document, check, findings));
        }
        for (key, section) in read_pairs(&document.root, "files") {
            fields.extend(list_fields(
                &document,
                key.scalar().unwrap_or_default(),
                section,
                PATH,
            ));
        }

        let service = Self {
            name,
            file,
            fields,
            after: read_names(&document.root, "after"),
            secrets: read_names(&document.root, "secrets"),
            paths: read_paths(sources, &directory, &document, findings),
            defaults: read_file(sources, &format!("{directory}/defaults.yml"), findings)
                .unwrap_or_default(),
            overrides: read_file(sources, &format!("{directory}/vars.yml"), findings)
                .unwrap_or_default(),
            text: document.text,
        };
        service.check_combinations(findings);
        for unit in service.list_units() {
            service.check_unit_name(unit, findings);
            service.check_packaged_unit(unit, findings);
        }
        service.check_prepare(findings);
        service.check_placeholder(findings);
        Some(service)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find(|field| field.name == name)
    }

    /// Returns the line of `service.yaml` that has this line of a setting's text.
    pub(super) fn locate(&self, field: &Field, line: Option<usize>) -> usize {
        find_scalar_line(&self.text, field.position, line)
    }

    /// Reports a check at the setting `name`, if the service has that setting.
    pub(super) fn report(
        &self,
        check: Check,
        name: &str,
        message: impl Into<String>,
        findings: &mut Findings,
    ) {
        if let Some(field) = self.get(name) {
            findings.report(check, &self.file, field.position.line, message);
        }
    }

    /// Reports an error in the format at the setting `name`, if the service has that setting.
    pub(super) fn refuse(&self, name: &str, message: impl Into<String>, findings: &mut Findings) {
        if let Some(field) = self.get(name) {
            findings.error(&self.file, field.position.line, message);
        }
    }

    pub(super) fn list_units(&self) -> impl Iterator<Item = &Field> {
        self.fields.iter().filter(|field| field.kind == Kind::Unit)
    }

    pub(super) fn list_headers(&self, check: CheckFields) -> impl Iterator<Item = &Field> {
        self.fields
            .iter()
            .filter(move |field| field.name == check.headers)
    }

    fn check_combinations(&self, findings: &mut Findings) {
        if self.get("restart").is_some() {
            self.refuse(
                "reload",
                "a service has either `restart` or `reload`; remove one of them",
                findings,
            );
        }
        if self.list_units().next().is_some() {
            return;
        }

        self.refuse(
            "on-change",
            "`on-change` needs a unit to reload; add `restart`",
            findings,
        );
        self.refuse(
            "port",
            "`port` needs the unit that listens there; add `restart` or `reload`",
            findings,
        );
        self.refuse(
            "min-healthy",
            "`min-healthy` counts the instances of a unit; add `restart` or `reload`",
            findings,
        );
        self.refuse(
            "primary",
            "`primary` finds one of the instances of a unit; add `restart` or `reload`",
            findings,
        );
        for name in ["health-timeout", "healthy-for", "canary-healthy-for"] {
            if self.get("health").is_none() && self.get(name).is_some_and(|field| field.text != "0")
            {
                self.refuse(
                    name,
                    format!("`{name}` needs `restart`, `reload` or `health`"),
                    findings,
                );
            }
        }
    }

    /// Refuses a unit whose name nearly matches a unit file of the service.
    fn check_unit_name(&self, field: &Field, findings: &mut Findings) {
        let own_path = self
            .paths
            .get(&format!("/etc/systemd/system/{}.service", field.text));
        let has_own_file =
            own_path.is_some_and(|path| matches!(path.content, Content::File { .. }));
        if has_own_file || field.text.contains(['.', '@', '{']) {
            return;
        }

        let files = self
            .paths
            .iter()
            .filter(|(_, path)| matches!(path.content, Content::File { .. }));
        let units =
            files.filter_map(|(dest, _)| dest.strip_circumfix("/etc/systemd/system/", ".service"));

        let written = &field.text;
        if let Some(meant) = nearest(written, units) {
            let message = format!(
                "the service's unit file is {meant}.service; write {meant}, or {written}.service if you mean another unit"
            );
            findings.report(
                Check::MistypedUnit,
                &self.file,
                field.position.line,
                message,
            );
        }
    }

    /// Refuses a unit that nothing else names, and that nearly matches the program of `check` or a directory in /etc.
    fn check_packaged_unit(&self, field: &Field, findings: &mut Findings) {
        let written = field.text.as_str();
        let is_plain_word = written.chars().all(char::is_alphanumeric);
        let is_named_elsewhere = self.text.matches(written).count() > 1
            || self.paths.keys().any(|dest| dest.contains(written));
        if !is_plain_word || is_named_elsewhere {
            return;
        }

        let program = self
            .get("check")
            .and_then(|check| check.text.split_whitespace().next());
        let directories = self
            .paths
            .keys()
            .filter_map(|dest| dest.strip_prefix("/etc/")?.split('/').next());
        for meant in directories.chain(program) {
            // The unit chronyd reads /etc/chrony.
            let is_daemon_name = written.strip_suffix('d') == Some(meant);
            if !is_daemon_name && is_misspelling(written, meant) {
                let message = format!(
                    "the service configures {meant}; write {meant}, or {written}.service if you mean another unit"
                );
                findings.report(
                    Check::MistypedUnit,
                    &self.file,
                    field.position.line,
                    message,
                );
            }
        }
    }

    /// Refuses the `%s` of Ansible's `validate`, unless the command has a program that takes a format.
    fn check_placeholder(&self, findings: &mut Findings) {
        let Some(field) = self.get("check") else {
            return;
        };
        let has_placeholder = field
            .text
            .split_whitespace()
            .any(|word| word == "%s" || word.ends_with("=%s"));
        let takes_format = ["printf", "-printf", "stat", "date", "git"]
            .iter()
            .any(|program| count_mentions(&field.text, program) > 0);

        if has_placeholder && !takes_format {
            let message = "`check` runs with the new files in place, and nothing replaces %s; write the file's path, or '%s' for that text";
            self.report(Check::ValidatePlaceholder, "check", message, findings);
        }
    }

    fn check_prepare(&self, findings: &mut Findings) {
        if let Some(field) = self.get("prepare")
            && let Some(program) = field.text.split_whitespace().next()
            && self
                .paths
                .get(program)
                .is_some_and(|path| matches!(path.content, Content::File { .. }))
        {
            let message = format!(
                "`prepare` runs before {program} is written; put the script's text into `prepare`"
            );
            self.report(Check::UnwrittenScript, "prepare", message, findings);
        }
    }
}

/// Returns the fields of a check that is a mapping, and refuses settings that do not fit together.
fn read_check_mapping(
    document: &Document,
    check: CheckFields,
    findings: &mut Findings,
) -> Vec<Field> {
    let name = check.name;
    let Some(health) = document.root.get(name).filter(|node| is_table(node)) else {
        return Vec::new();
    };
    let mut refuse = |node: &Node, message: &str| {
        findings.error(&document.file, node.position.line, message);
    };

    let has_unit = document
        .root
        .get("restart")
        .or(document.root.get("reload"))
        .is_some();
    if health.get("path").is_some() == health.get("command").is_some() {
        refuse(
            health,
            &format!("`{name}` needs either `path` or `command`"),
        );
    }
    if let (Some(headers), Some(_)) = (health.get("headers"), health.get("command")) {
        refuse(
            headers,
            "a `command` sends no `headers`; remove them, or use `path`",
        );
    }
    if let (Some(interval), false) = (health.get("interval"), has_unit)
        && name == HEALTH_FIELDS.name
    {
        refuse(
            interval,
            "without a unit, `health` runs only during a change; remove `interval`, or add `restart` or `reload`",
        );
    }

    let mut fields = Vec::new();
    for (key, name, kind) in [
        ("path", name, Kind::HttpPath),
        ("command", name, Kind::Command),
        ("timeout", check.timeout, Kind::Seconds),
        ("interval", check.interval, Kind::Seconds),
    ] {
        fields.extend(
            health
                .get(key)
                .map(|node| Field::new(document, "", name, kind, node)),
        );
    }

    let mut seen = BTreeSet::new();
    for (key, value) in read_pairs(health, "headers") {
        let header = key.scalar().unwrap_or_default();
        if !seen.insert(header.to_ascii_lowercase()) {
            refuse(
                key,
                "this header is repeated, because case does not matter; keep only one",
            );
        }
        fields.push(Field::new(
            document,
            header,
            check.headers,
            Kind::HeaderValue,
            value,
        ));
    }
    fields
}

fn list_fields(document: &Document, path: &str, section: &Node, table: &[Setting]) -> Vec<Field> {
    let mut fields = Vec::new();
    for setting in table {
        let (kind, nodes) = match (setting.shape, section.get(setting.name)) {
            (Shape::ScalarOrTable(..), Some(node)) if node.is_map() => continue,
            (Shape::Scalar(kind) | Shape::ScalarOrTable(kind, _), Some(node)) => {
                (kind, std::slice::from_ref(node))
            }
            (Shape::Values(kind), Some(node)) => (kind, list_values(node)),
            _ => continue,
        };

        let to_field = |node| Field::new(document, path, setting.name, kind, node);
        fields.extend(nodes.iter().map(to_field));
    }
    fields
}
