//! Reads a YAML file of a site, and checks it against a table of settings.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::yaml::node::{Node, Value, key_without_space, missing_space};
use oxetcd_base::yaml::read::ScalarTags;
use oxetcd_base::yaml::report::{quoted, suggestion};
use oxetcd_base::yaml::strict::read_strictly;
use oxetcd_hookfile::schema::field::list_values;
use oxetcd_hookfile::schema::template::has_template;

use super::{Kind, Setting, Shape};
use crate::checks::{Check, Extent};
use crate::diagnostic::findings::Findings;
use crate::diagnostic::syntax::{find_missing_colon, find_open_bracket};
use crate::load::sources::Sources;

/// Names, each with the line on which it is written.
pub(crate) type Names = BTreeMap<String, usize>;

pub(crate) struct Document {
    pub(crate) file: String,
    pub(crate) text: String,
    pub(crate) root: Node,
    tags: ScalarTags,
    /// Whether a scalar setting may use variables.
    allows_templates: bool,
}

impl Document {
    /// Parses a file, and reports each setting that does not fit `table`. An empty file has no settings.
    pub(crate) fn read(
        sources: &Sources,
        file: &str,
        table: &[Setting],
        allows_templates: bool,
        findings: &mut Findings,
    ) -> Option<Self> {
        let text = sources.read_text(file, findings)?;
        let (root, tags) = match read_strictly(&text) {
            Ok(parsed) => parsed,
            Err(error) => {
                if let Some(line) = find_missing_colon(&text, error.position.line) {
                    return findings.reject(
                        file,
                        line,
                        "expected `name: value`, with a space after the colon",
                    );
                }
                if let Some(line) = find_open_bracket(&text, error.position.line, &error.cause) {
                    return findings.reject(
                        file,
                        line,
                        "a bracket is not closed; add its `}` or `]`",
                    );
                }
                return findings.reject(file, error.position.line, error.cause);
            }
        };
        findings.expand(file, |expansion| expansion.add_document(&root))?;
        if let Some(key) = root.find_duplicate() {
            findings.error(
                file,
                key.position.line,
                format!("{} is repeated; keep only one", describe(key)),
            );
        }

        let document = Self {
            file: file.to_owned(),
            text,
            root,
            tags,
            allows_templates,
        };
        if document.root.value != Value::Null {
            document.check_table("the file", &document.root, table, findings);
        }
        Some(document)
    }

    /// Parses only the top-level settings `names`, even if another one has a syntax error. It checks no value.
    /// Returns `None` if they are unreadable or ambiguous.
    pub(crate) fn read_part(sources: &Sources, file: &str, names: &[&str]) -> Option<Self> {
        let text = sources.files.get(file)?.to_lossy_text();
        let (mut root, tags) = read_strictly(&text)
            .or_else(|_| read_strictly(&extract_settings(&text, names)))
            .ok()?;

        if let Value::Map(pairs) = &mut root.value {
            pairs.retain(|(key, _)| key.scalar().is_some_and(|name| names.contains(&name)));
        }
        if root.find_duplicate().is_some() {
            return None;
        }
        Some(Self {
            file: file.to_owned(),
            text,
            root,
            tags,
            allows_templates: false,
        })
    }

    pub(crate) fn is_template(&self, node: &Node) -> bool {
        self.allows_templates
            && node.scalar().is_some_and(has_template)
            && self.find_tag(node) != Some("!unsafe")
    }

    /// Reports a node unless it is a valid literal of this kind.
    pub(crate) fn check_literal(
        &self,
        what: &str,
        node: &Node,
        kind: Kind,
        findings: &mut Findings,
    ) {
        let is_string = node.plain().is_none();
        let Some(text) = node.scalar() else {
            return self.report(what, node, kind.describe(), findings);
        };
        if kind.normalize(text, is_string).is_some() {
            return;
        }

        let mut message = format!("{what}: {}", kind.explain(text));
        if kind == Kind::Check {
            message += &match Check::from_name(text) {
                Some(_) => String::from("; that check has no exemption"),
                None => suggestion(text, Check::list_allowable().map(Check::name)),
            };
        }
        findings.error(&self.file, node.position.line, message);
    }

    fn check_table(&self, what: &str, node: &Node, table: &[Setting], findings: &mut Findings) {
        for (key, value) in self.expect_mapping(what, node, findings) {
            match table
                .iter()
                .find(|setting| key.scalar() == Some(setting.name))
            {
                Some(setting) => self.check_setting(setting, value, findings),
                None => findings.error(&self.file, key.position.line, describe_unknown(key, table)),
            }
        }
    }

    fn check_setting(&self, setting: &Setting, node: &Node, findings: &mut Findings) {
        let what = format!("`{}`", setting.name);

        // Refuse other tags, because YAML would drop the first word of a command such as `! grep`.
        if !matches!(self.find_tag(node), None | Some("!unsafe" | "!!str")) {
            let message =
                format!("{what} has an unsupported tag; put a text that begins with ! in quotes");
            return findings.error(&self.file, node.position.line, message);
        }

        match setting.shape {
            Shape::ScalarOrTable(_, table) if is_table(node) => {
                self.check_table(&what, node, table, findings)
            }
            Shape::Scalar(_) | Shape::ScalarOrTable(..) if self.is_template(node) => {}
            Shape::Scalar(kind) | Shape::ScalarOrTable(kind, _) => {
                self.check_literal(&what, node, kind, findings)
            }
            Shape::Headers => {
                let single = Setting {
                    shape: Shape::Scalar(Kind::HeaderValue),
                    ..*setting
                };
                for (name, value) in self.expect_mapping(&what, node, findings) {
                    self.check_literal(&what, name, Kind::HeaderName, findings);
                    self.check_setting(&single, value, findings);
                }
            }
            Shape::List(kind) => self.check_list(&what, node, kind, findings),
            Shape::Values(kind) => {
                let single = Setting {
                    shape: Shape::Scalar(kind),
                    ..*setting
                };
                for item in list_values(node) {
                    self.check_setting(&single, item, findings);
                }
            }
            Shape::Hosts if node.is_map() => {
                for (name, _) in node.pairs() {
                    self.check_literal(&what, name, Kind::Host, findings);
                }
            }
            Shape::Hosts => self.check_list(&what, node, Kind::Host, findings),
            Shape::Addresses | Shape::Variables => {
                self.expect_mapping(&what, node, findings);
            }
            Shape::Sections(table) => {
                for (key, section) in self.expect_mapping(&what, node, findings) {
                    self.check_table(&describe(key), section, table, findings);
                }
            }
        }
    }

    fn check_list(&self, what: &str, node: &Node, kind: Kind, findings: &mut Findings) {
        let Value::List(items) = &node.value else {
            return self.report(
                what,
                node,
                "a list such as [a, b], or [] for none",
                findings,
            );
        };

        let mut seen = BTreeSet::new();
        for item in items {
            self.check_literal(what, item, kind, findings);
            if item.scalar().is_some_and(|name| !seen.insert(name)) {
                let message = format!("{what} has {} twice; keep only one", describe(item));
                findings.error(&self.file, item.position.line, message);
            }
        }
    }

    fn expect_mapping<'n>(
        &self,
        what: &str,
        node: &'n Node,
        findings: &mut Findings,
    ) -> &'n [(Node, Node)] {
        if let Some(key) = node.plain().and_then(key_without_space) {
            findings.error(&self.file, node.position.line, missing_space(key));
        } else if !node.is_map() {
            self.report(
                what,
                node,
                "a mapping with indented lines such as `name: value`, or {} for none",
                findings,
            );
        }
        node.pairs()
    }

    fn report(&self, what: &str, node: &Node, expected: &str, findings: &mut Findings) {
        let message = format!("{what}: expected {expected}, found {}", describe(node));
        findings.error(&self.file, node.position.line, message);
    }

    fn find_tag(&self, node: &Node) -> Option<&str> {
        self.tags.get(&node.position).map(String::as_str)
    }
}

/// Exempts `extent` from the checks in the setting `allow` of `section`.
pub(crate) fn read_exemptions(section: &Node, extent: &Extent, findings: &mut Findings) {
    let names = read_names(section, "allow");
    for check in Check::list_allowable().filter(|check| names.contains_key(check.name())) {
        findings.policy.allow(check, extent.clone());
    }
}

/// Returns the scalars of the list setting `name`.
pub(crate) fn read_names(section: &Node, name: &str) -> Names {
    let items = section.get(name).into_iter().flat_map(Node::children);
    items
        .filter_map(|item| Some((item.scalar()?.to_owned(), item.position.line)))
        .collect()
}

/// Returns whether a node is a mapping, and not a `{{ variable }}` without quotes.
pub(crate) fn is_table(node: &Node) -> bool {
    node.is_map() && node.pairs().iter().all(|(key, _)| !key.is_map())
}

/// Returns the entries of the mapping setting `name`.
pub(crate) fn read_pairs<'n>(section: &'n Node, name: &str) -> &'n [(Node, Node)] {
    section.get(name).map(Node::pairs).unwrap_or_default()
}

/// Returns the lines of the top-level settings `names`, judging only by indentation.
fn extract_settings(text: &str, names: &[&str]) -> String {
    let mut lines = Vec::new();
    let mut is_wanted = false;
    for line in text.lines() {
        let continues_setting = line.is_empty() || line.starts_with([' ', '\t', '#', '}']);
        if !continues_setting {
            is_wanted = line
                .split_once(':')
                .is_some_and(|(name, _)| names.contains(&name));
        }
        if is_wanted {
            lines.push(line);
        }
    }
    lines.join("\n")
}

fn describe(node: &Node) -> String {
    let description = match &node.value {
        Value::Scalar { text, .. } => return quoted(text),
        Value::Null => "nothing",
        Value::Bytes(_) | Value::Invalid(_) => "a value with a tag",
        Value::List(_) => "a list",
        Value::Map(pairs) if pairs.iter().any(|(key, _)| key.is_map()) => {
            "a mapping; put a value that begins with {{ in quotes"
        }
        Value::Map(_) => "a mapping",
    };
    description.to_owned()
}

fn describe_unknown(key: &Node, table: &[Setting]) -> String {
    if let Some(name) = key.plain().and_then(key_without_space) {
        return missing_space(name);
    }

    let known: Vec<&str> = table.iter().map(|setting| setting.name).collect();
    let written = key.scalar().unwrap_or_default().to_ascii_lowercase();
    let counterpart = find_counterpart(&written).filter(|(name, _)| known.contains(name));
    let mut remedy = match counterpart {
        Some((name, value)) => format!("; write `{name}: {value}`"),
        None => suggestion(&written, known.iter().copied()),
    };
    if remedy.is_empty() {
        remedy = format!(
            "; at this indentation, expected one of {}",
            known.join(", ")
        );
    }
    format!("unknown setting {}{remedy}", describe(key))
}

/// Returns the setting that does the job of a keyword of Ansible, Kubernetes, Consul or Compose, and the form of its value.
fn find_counterpart(keyword: &str) -> Option<(&'static str, &'static str)> {
    match keyword {
        "roles" => Some(("services", "[NAME]")),
        "notify" | "handlers" => Some(("restart", "UNIT")),
        "tasks" => Some(("prepare", "COMMAND")),
        "apt" | "dnf" | "yum" | "package" => Some(("packages", "[NAME]")),
        "validate" => Some(("check", "COMMAND")),
        "httpget" | "http" | "url" => Some(("path", "/PATH")),
        "httpheaders" | "host" => Some(("headers", "{Host: NAME}")),
        "exec" | "args" | "test" => Some(("command", "COMMAND")),
        "timeoutseconds" => Some(("timeout", "SECONDS")),
        "periodseconds" => Some(("interval", "SECONDS")),
        "group" => Some(("owner", "USER:GROUP")),
        _ => None,
    }
}
