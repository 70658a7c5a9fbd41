//! The YAML file of etcd 3 (`--config-file`).

use oxetcd_base::util::redact::excerpt;
use oxetcd_base::yaml::node::{Node, Value};
use oxetcd_base::yaml::read::read_first;
use oxetcd_base::yaml::report::escape_controls;

use super::dialect::find_similar;
use super::layer::Layer;
use super::unknown::Unknown;
use super::{FileFaults, file, protection};
use crate::config::UNIT_DATA_DIR;
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::table::OptionId;
use crate::config::table::etcd3::{self, Etcd3Option, Outcome};
use crate::config::values::InvalidValue;
use crate::config::values::initial_cluster::split_members;

/// The two sections, in the order of the columns of [`SECTION_KEYS`].
const SECTIONS: [&str; 2] = ["client-transport-security", "peer-transport-security"];

/// The CA option of each section.
const TRUSTED_CA_FILES: [&str; 2] = ["trusted-ca-file", "peer-trusted-ca-file"];

/// The keys of the sections, each with its option for clients and for peers.
#[rustfmt::skip]
const SECTION_KEYS: &[(&str, [&str; 2])] = &[
    ("cert-file", ["cert-file", "peer-cert-file"]),
    ("key-file", ["key-file", "peer-key-file"]),
    ("client-cert-file", ["client-cert-file", "peer-client-cert-file"]),
    ("client-key-file", ["client-key-file", "peer-client-key-file"]),
    ("client-cert-auth", ["client-cert-auth", "peer-client-cert-auth"]),
    ("trusted-ca-file", ["trusted-ca-file", "peer-trusted-ca-file"]),
    ("auto-tls", ["auto-tls", "peer-auto-tls"]),
    ("allowed-hostname", ["client-cert-allowed-hostname", "peer-cert-allowed-hostname"]),
    ("allowed-cn", ["", "peer-cert-allowed-cn"]),
];

/// Reads the file, and removes from `others` the options of etcd, which it replaces.
///
/// # Errors
///
/// The file cannot be read or is not valid, or it lacks protection that `others` ask for.
pub(super) fn read(
    path: &str,
    others: [&mut Layer; 2],
    faults: &mut FileFaults<'_>,
) -> Result<Layer, ConfigError> {
    let mut parser = Parser {
        path,
        layer: Layer::default(),
        ignored: Vec::new(),
    };
    parser.parse(&file::read_text(path)?, faults)?;
    let Parser {
        mut layer,
        mut ignored,
        ..
    } = parser;
    for other in others {
        let replaced = etcd3::OPTIONS
            .iter()
            .filter(|one| one.name != "config-file");
        ignored.extend(replaced.filter_map(|option| Some((option, other.take(option)?))));
    }
    let mut names = Vec::new();
    for (option, (source, text)) in ignored {
        if option.shared() == Some(OptionId::DataDir) && text == UNIT_DATA_DIR {
            // The service has no working directory in which it could create `NAME.etcd`.
            if !layer.has(option) {
                layer.set(OptionId::DataDir, source, text);
            }
        } else if protection::is_asked_by(option, &text) && !is_covered(option, &text, &layer) {
            let problem = InvalidValue {
                what: format!(
                    "asks for protection that {path} does not set, and etcd would ignore it"
                ),
                expected: "it in that file, for most options below client-transport-security or peer-transport-security; \
                           or remove it",
            };
            faults.check(Err(ConfigError::invalid(source, text, problem)))?;
        } else if is_about_other_hosts(option, &text, &layer) {
            layer.add_misspelled(format!(
                "{source} is ignored, as by etcd with {path}; it belongs in that file"
            ));
        } else {
            names.push(source.to_string());
        }
    }
    if !names.is_empty() {
        layer.note(format!(
            "ignored, as by etcd with {path}: {}",
            names.join(", ")
        ));
    }
    Ok(layer)
}

/// Tells whether the file gives at least the protection that an option asks for with the value `text`.
fn is_covered(option: &Etcd3Option, text: &str, file: &Layer) -> bool {
    let own = file.find_etcd(option.name).map(|(_, own)| own.as_str());
    let has_ca = |port: usize| file.find_etcd(TRUSTED_CA_FILES[port]).is_some();
    let is_wanted = |item: &str| text.split(',').any(|wanted| wanted.trim() == item.trim());
    match option.name {
        // It is the CA that requires certificates.
        "client-cert-auth" => has_ca(0),
        "peer-client-cert-auth" => has_ca(1),
        "tls-min-version" => own == Some("TLS1.3"),
        "client-crl-file" | "peer-crl-file" => own == Some(text),
        "cipher-suites"
        | "client-cert-allowed-hostname"
        | "host-whitelist"
        | "peer-cert-allowed-cn"
        | "peer-cert-allowed-hostname" => own.is_some_and(|own| own.split(',').all(is_wanted)),
        _ => file.has(option),
    }
}

/// Tells whether an option says that the host belongs to a cluster of others, and the file does not decide that.
fn is_about_other_hosts(option: &Etcd3Option, text: &str, file: &Layer) -> bool {
    let has_cluster =
        file.find_etcd("initial-cluster").is_some() || file.has_value(OptionId::Discovery);
    match option.name {
        "initial-cluster-state" => text == "existing" && !file.has(option),
        "proxy" => !matches!(text, "" | "off") && !file.has(option),
        "initial-cluster" => !has_cluster && !split_members(text).is_ok_and(|all| all.len() < 2),
        "discovery" | "discovery-srv" | "discovery-endpoints" => !has_cluster && !text.is_empty(),
        _ => false,
    }
}

struct Parser<'a> {
    path: &'a str,
    layer: Layer,
    /// The options that are not where etcd reads them, with their values.
    ignored: Vec<(&'static Etcd3Option, (Source, String))>,
}

impl Parser<'_> {
    fn parse(&mut self, text: &str, faults: &mut FileFaults<'_>) -> Result<(), ConfigError> {
        let hint = if text.contains('\u{a0}') {
            " (the file has a non-breaking space)"
        } else if text.contains("\n\t") {
            " (YAML is indented with spaces, not tabs)"
        } else {
            ""
        };
        let (root, has_more) = read_first(text).map_err(|error| ConfigError::Syntax {
            path: self.path.to_owned(),
            line: error.position.line.max(1),
            column: error.position.column.max(1),
            message: escape_controls(&error.cause) + hint,
        })?;
        if has_more {
            let message = "more than one YAML document; etcd reads only the first";
            faults.check(Err(self.error(&root, message)))?;
        }
        if !root.is_map() && root.value != Value::Null {
            return Err(self.error(
                &root,
                "expected YAML with the options of etcd, such as \"name: n1\"",
            ));
        }
        if root.pairs().is_empty() {
            // As a template that failed leaves it.
            self.layer
                .add_misspelled(format!("{} has no options", self.path));
        }
        self.read_mapping(&root, None, faults)
    }

    /// Reads the top level, or the section with this index.
    fn read_mapping(
        &mut self,
        mapping: &Node,
        section: Option<usize>,
        faults: &mut FileFaults<'_>,
    ) -> Result<(), ConfigError> {
        // Merged keys come first, since the others override them.
        let (merged, own): (Vec<_>, Vec<_>) =
            (mapping.pairs().iter()).partition(|(key, _)| key.plain() == Some("<<"));
        for (key, value) in merged {
            if !value.is_map() {
                return Err(self.error(key, "<< must refer to one mapping"));
            }
            self.read_mapping(value, section, faults)?;
        }
        for (key, value) in own {
            let name = key
                .scalar()
                .ok_or_else(|| self.error(key, "a key is not text"))?;
            let name = excerpt(name).to_ascii_lowercase();
            let inner = SECTIONS
                .iter()
                .position(|one| *one == name && section.is_none());
            let read = match (inner, &value.value) {
                (Some(_), Value::Null | Value::Map(_)) => self.read_mapping(value, inner, faults),
                (Some(_), _) => Err(self.error(key, &format!("{name} is not a mapping"))),
                (None, Value::Null | Value::Map(_))
                    if name == "discovery-config" && section.is_none() =>
                {
                    self.read_discovery(value)
                }
                (None, _) => self.set(key, &name, section, value),
            };
            faults.check(read)?;
        }
        Ok(())
    }

    /// Reads the section of v3 discovery, whose keys at any depth are the flags without `discovery-`.
    fn read_discovery(&mut self, mapping: &Node) -> Result<(), ConfigError> {
        for (key, value) in mapping.pairs() {
            let name = match excerpt(key.scalar().unwrap_or_default())
                .to_ascii_lowercase()
                .as_str()
            {
                "username" => String::from("discovery-user"),
                // These settings of its client have no flags.
                "server-name" | "max-request-bytes" | "max-recv-bytes" => continue,
                name => format!("discovery-{name}"),
            };
            if value.is_map() || value.value == Value::Null {
                self.read_discovery(value)?;
            } else {
                self.set(key, &name, None, value)?;
            }
        }
        Ok(())
    }

    fn set(
        &mut self,
        key: &Node,
        name: &str,
        section: Option<usize>,
        value: &Node,
    ) -> Result<(), ConfigError> {
        file::check_warnings(&self.layer, self.path, key.position.line)?;
        let source = Source::File {
            path: self.path.to_owned(),
            line: key.position.line,
            key: section.map_or_else(
                || name.to_owned(),
                |index| format!("{}: {name}", SECTIONS[index]),
            ),
        };
        let mut of_sections = SECTION_KEYS.iter();
        let (option, is_misplaced) = match section {
            Some(index) => match of_sections.find(|(key, _)| *key == name) {
                Some((_, options)) => (etcd3::find(options[index]), false),
                // The name before etcd 3.4, which many guides still have.
                None if name == "ca-file" => (etcd3::find(TRUSTED_CA_FILES[index]), true),
                None if name == "skip-client-san-verification" => {
                    (etcd3::find("peer-skip-client-san-verification"), false)
                }
                None => (etcd3::find(name), true),
            },
            None => (
                etcd3::find(name),
                of_sections.any(|(_, options)| options.contains(&name)),
            ),
        };
        let Some(option) = option.filter(|option| option.name != "config-file") else {
            return self.add_unknown(&source, name, value);
        };
        let text = match (to_text(value), option.outcome) {
            (Some(text), _) => text,
            (None, Outcome::NoEffect(_)) => {
                check_protection(&source, name, value)?;
                String::from("{...}")
            }
            (None, Outcome::Same(_) | Outcome::Honoured(_) | Outcome::Refused(_)) => {
                return Err(self.error(
                    key,
                    &format!("{name} is neither one value nor a list of values"),
                ));
            }
        };
        if let Some(message) = protection::describe_swallowed(&text) {
            return Err(self.error(key, &message));
        }
        if text.is_empty() {
            // As in etcd's sample file.
            if !is_misplaced {
                self.layer.take(option);
            }
        } else if !is_misplaced {
            match option.shared() {
                Some(id) => self.layer.set(id, source, text),
                None => self.layer.set_etcd(option.name, source, &text),
            }
        } else if protection::describe(option.name, "on").is_some() {
            self.ignored.push((option, (source, text)));
        } else {
            // It is indented by mistake.
            return self.add_unknown(&source, name, value);
        }
        Ok(())
    }

    fn add_unknown(
        &mut self,
        source: &Source,
        name: &str,
        value: &Node,
    ) -> Result<(), ConfigError> {
        check_protection(source, name, value)?;
        let similar = find_similar(name);
        let hint = match similar {
            Some((option, _)) if option.name == name => {
                String::from("; it belongs at the top level")
            }
            Some((option, _)) => format!("; did you mean {}?", option.name),
            None => String::new(),
        };
        // `name:n1` and `name=n1` are keys, and an unknown section may hold the options.
        let is_garbled = name.contains([':', '=', ' '])
            || value.pairs().iter().any(|(key, _)| {
                key.scalar()
                    .and_then(find_similar)
                    .is_some_and(|(_, is_decisive)| is_decisive)
            });
        let unknown = Unknown {
            message: format!("{source}: unknown option, ignored{hint}"),
            is_misspelled: is_garbled || similar.is_some_and(|(_, is_decisive)| is_decisive),
        };
        self.layer
            .add_unknown(unknown, name, &to_text(value).unwrap_or_default());
        Ok(())
    }

    fn error(&self, node: &Node, message: &str) -> ConfigError {
        file::line_error(self.path, node.position.line.max(1), message.to_owned())
    }
}

/// Fails if an unknown key, or one below it, asks for protection.
fn check_protection(source: &Source, name: &str, value: &Node) -> Result<(), ConfigError> {
    let below = value.nested_entries();
    if below.is_empty() || protection::is_option(&name.replace('-', "_")) {
        let text = to_text(value).unwrap_or_else(|| "{...}".to_owned());
        protection::check(source, name, &text)?;
        protection::check_similar(source, name, &text)?;
    }
    below
        .iter()
        .try_for_each(|entry| check_protection(source, entry.written, entry.value))
}

/// Returns a value as the text of a flag; `None` for a mapping or a nested list.
fn to_text(node: &Node) -> Option<String> {
    match &node.value {
        Value::Null => Some(String::new()),
        Value::Scalar { text, .. } => Some(text.trim().to_owned()),
        Value::List(items) => {
            let items = items.iter().filter(|item| item.value != Value::Null);
            Some(
                items
                    .map(Node::scalar)
                    .collect::<Option<Vec<_>>>()?
                    .join(","),
            )
        }
        Value::Bytes(_) | Value::Invalid(_) | Value::Map(_) => None,
    }
}
