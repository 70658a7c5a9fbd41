//! Reads the variables of groups and hosts, and arranges them in Ansible's order of precedence.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::yaml::node::{Node, key_without_space, missing_space};
use oxetcd_base::yaml::read::read_first;
use oxetcd_base::yaml::report::suggestion;
use oxetcd_base::yaml::strict::read_strictly;
use oxetcd_template::site::{Layer, SiteVars, TargetVars, VarValue, is_reserved, read_layer};

use super::ansible_config;
use super::{ALL, Inventory};
use crate::checks::Check;
use crate::checks::mentions::Mentions;
use crate::diagnostic::findings::Findings;
use crate::load::sources::{Sources, is_ignored};
use crate::settings::document::read_pairs;

const EXTENSIONS: [&str; 3] = [".yml", ".yaml", ".json"];

/// The variables of a site's groups and hosts, by the name of their owner.
pub(crate) struct Variables {
    inline: BTreeMap<String, Layer>,
    groups: BTreeMap<String, Layer>,
    hosts: BTreeMap<String, Layer>,
    /// The value that `ansible.cfg` gives to `ansible_managed`.
    banner: Option<VarValue>,
}

/// The value that a group gives to a variable.
pub(crate) struct GroupValue<'a> {
    pub(crate) group: &'a str,
    /// Whether the value is in the site file.
    pub(crate) is_inline: bool,
    pub(crate) value: &'a VarValue,
}

impl Variables {
    /// Reads the variables of a valid site file. `others` are the sites that share its variable files.
    pub(crate) fn read(
        sources: &Sources,
        inventory: &Inventory,
        others: &[Inventory],
        findings: &mut Findings,
    ) -> Self {
        ansible_config::check(sources, findings);

        let sites = || others.iter().chain([inventory]);
        let possible_names = || others.iter().flat_map(|site| &site.possible_names);
        let groups = sites()
            .flat_map(|site| site.groups.keys())
            .chain(possible_names())
            .map(String::as_str)
            .collect();
        let hosts =
            sites().flat_map(|site| site.header.hosts.iter().chain(site.header.members.keys()));
        let hosts = hosts.chain(possible_names()).map(String::as_str).collect();

        let groups = read_directory(sources, "group", &groups, findings);
        Self {
            inline: read_inline(sources, &groups, findings).unwrap_or_default(),
            groups,
            hosts: read_directory(sources, "host", &hosts, findings),
            banner: ansible_config::read_banner(sources),
        }
    }

    /// Returns the built-in variables of a service that any other source may replace.
    pub(crate) fn list_presets(&self, service: &str) -> Layer {
        let mut presets = Layer::new();
        for name in ["ansible_role_name", "role_name"] {
            presets.insert(name.to_owned(), VarValue::Text(service.to_owned()));
        }
        if let Some(banner) = &self.banner {
            presets.insert("ansible_managed".to_owned(), banner.clone());
        }
        presets
    }

    /// Lists the value of a variable in each group of `target`, with the lowest precedence first.
    /// The list is empty if the host has its own value.
    pub(crate) fn list_group_values(
        &self,
        inventory: &Inventory,
        target: &str,
        name: &str,
    ) -> Vec<GroupValue<'_>> {
        let mut values: Vec<GroupValue<'_>> = Vec::new();
        if self
            .hosts
            .get(target)
            .is_some_and(|layer| layer.contains_key(name))
        {
            return values;
        }

        for (layers, is_inline) in [(&self.inline, true), (&self.groups, false)] {
            for group in &inventory.targets[target] {
                if let Some((group, layer)) = layers.get_key_value(group)
                    && let Some(value) = layer.get(name)
                {
                    values.retain(|earlier| earlier.group != group);
                    values.push(GroupValue {
                        group,
                        is_inline,
                        value,
                    });
                }
            }
        }
        values
    }

    /// Returns the variables of these targets. Each layer is stored once, however many targets have it.
    pub(crate) fn select(&self, inventory: &Inventory, targets: &BTreeSet<String>) -> SiteVars {
        let mut layers = Vec::new();
        let mut indexes = BTreeMap::new();
        let mut selected = BTreeMap::new();

        for target in targets {
            let groups = inventory.targets[target].as_slice();
            let ranks = [
                (&self.inline, groups),
                (&self.groups, groups),
                (&self.hosts, std::slice::from_ref(target)),
            ];

            let mut stack = Vec::new();
            for (rank, (by_owner, owners)) in ranks.into_iter().enumerate() {
                for (owner, layer) in owners
                    .iter()
                    .filter_map(|owner| by_owner.get_key_value(owner))
                {
                    stack.push(*indexes.entry((rank, owner)).or_insert_with(|| {
                        layers.push(layer.clone());
                        layers.len() - 1
                    }));
                }
            }

            let mut group_names: Vec<String> =
                groups.iter().filter(|name| *name != ALL).cloned().collect();
            group_names.sort();
            selected.insert(
                target.clone(),
                TargetVars {
                    layers: stack,
                    group_names,
                },
            );
        }

        SiteVars {
            layers,
            targets: selected,
            groups: inventory.list_groups(),
            hosts: inventory.host_order.clone(),
            ..SiteVars::default()
        }
    }
}

/// Returns each mapping of variables as it is written, with its file.
pub(crate) fn read_mappings(sources: &Sources) -> Vec<(&str, Node)> {
    let mut mappings = Vec::new();
    for file in list_files(sources).chain([&sources.site_file]) {
        let text = sources
            .read_text(file, &mut Findings::default())
            .unwrap_or_default();
        if is_encrypted(&text) {
            continue;
        }
        let Ok((root, _)) = read_first(&text) else {
            continue;
        };

        if *file == sources.site_file {
            let inline = read_pairs(&root, "groups")
                .iter()
                .filter_map(|(_, group)| group.get("vars"));
            mappings.extend(inline.map(|vars| (file.as_str(), vars.clone())));
        } else {
            mappings.push((file.as_str(), root));
        }
    }
    mappings
}

/// Returns the files and lines at which each variable has a value that may fail, which is any but a literal scalar.
pub(crate) fn locate_computed(mappings: &[(&str, Node)]) -> BTreeMap<String, Vec<(String, usize)>> {
    let mut places: BTreeMap<String, Vec<(String, usize)>> = BTreeMap::new();
    for (file, mapping) in mappings {
        for (key, value) in mapping.pairs() {
            if let Some(name) = key.scalar()
                && value
                    .scalar()
                    .is_none_or(|text| text.contains(['{', '$']) || text.starts_with("ENC["))
            {
                places
                    .entry(name.to_owned())
                    .or_default()
                    .push(((*file).to_owned(), key.position.line));
            }
        }
    }
    places
}

/// Lists the variable files of all groups, hosts and services.
fn list_files(sources: &Sources) -> impl Iterator<Item = &String> {
    sources.files.keys().filter(|path| {
        let (directory, rest) = path.split_once('/').unwrap_or_default();
        let (_, below) = rest.split_once('/').unwrap_or_default();
        let has_variables = match directory {
            "group_vars" | "host_vars" => is_read_by_ansible(below),
            "services" => matches!(below, "defaults.yml" | "vars.yml"),
            _ => false,
        };
        has_variables && !is_ignored(path)
    })
}

/// Returns whether any layer sets the variable.
pub(crate) fn is_defined(vars: &SiteVars, name: &str) -> bool {
    let mut layers = vars.layers.iter().chain([&vars.defaults, &vars.overrides]);
    layers.any(|layer| layer.contains_key(name))
}

/// Reads a variable file. Returns `None` if it is missing, encrypted or invalid.
pub(crate) fn read_file(sources: &Sources, file: &str, findings: &mut Findings) -> Option<Layer> {
    if !sources.files.contains_key(file) {
        return None;
    }
    let text = sources.read_text(file, findings)?;
    if is_encrypted(&text) {
        return None;
    }

    let entries = match read_layer(&text, false) {
        Ok(entries) => entries,
        Err((line, message)) => return findings.reject(file, line, message),
    };
    findings.expand(file, |expansion| {
        for (name, _, value) in &entries {
            expansion.add_variable(name, value);
        }
    })?;
    if let Ok((root, _)) = read_first(&text) {
        check_names(file, &root, findings);
    }
    Some(
        entries
            .into_iter()
            .map(|(name, _, value)| (name, value))
            .collect(),
    )
}

/// Refuses each encrypted variable file that no comment names. The caller has found no service with `secrets`,
/// so no value of such a file can reach a host, and a default would take its place.
pub(crate) fn refuse_encrypted(
    sources: &Sources,
    mentions: &Mentions<'_>,
    findings: &mut Findings,
) {
    for file in list_files(sources) {
        if is_encrypted(&sources.files[file].to_lossy_text()) && mentions.count(file) == 0 {
            let message = format!(
                "the file is encrypted, and no service has `secrets`; list its names there, and pipe its content to --secrets. \
                 If no service needs it, name {file} in a comment"
            );
            findings.report(Check::UnreadEncryptedFile, file, 1, message);
        }
    }
}

fn is_encrypted(text: &str) -> bool {
    let is_sops_section = |line: &str| line.starts_with("sops:") || line.contains("\"sops\":");
    text.starts_with("$ANSIBLE_VAULT;")
        || (text.contains("ENC[AES256_GCM,") && text.lines().any(is_sops_section))
}

/// Refuses names that no template could read.
fn check_names(file: &str, mapping: &Node, findings: &mut Findings) {
    for (key, _) in mapping.pairs() {
        let line = key.position.line;
        if let Some(name) = key.plain().and_then(key_without_space) {
            findings.error(file, line, missing_space(name));
        }
        if let Some(name) = key.scalar().filter(|name| is_reserved(name)) {
            findings.error(
                file,
                line,
                format!("{name} is a built-in variable; choose another name"),
            );
        }
    }
}

/// Reads the `vars` of each group in the site file.
fn read_inline(
    sources: &Sources,
    group_files: &BTreeMap<String, Layer>,
    findings: &mut Findings,
) -> Option<BTreeMap<String, Layer>> {
    let file = &sources.site_file;
    let text = sources.read_text(file, findings)?;
    let entries = match read_layer(&text, false) {
        Ok(entries) => entries,
        Err((line, message)) => return findings.reject(file, line, message),
    };
    let root = match read_strictly(&text) {
        Ok((root, _)) => root,
        Err(error) => return findings.reject(file, error.position.line, error.cause),
    };
    let Some((_, _, VarValue::Map(groups))) =
        entries.into_iter().find(|(name, ..)| name == "groups")
    else {
        return None;
    };

    // Take the names from the nodes, because a group such as `no` would be typed as a boolean.
    let mut layers = BTreeMap::new();
    for ((key, section), (_, typed)) in read_pairs(&root, "groups").iter().zip(groups) {
        let Some(node) = section.get("vars") else {
            continue;
        };
        check_names(file, node, findings);
        if let Some(priority) = node.get("ansible_group_priority") {
            let message = "ansible_group_priority is not supported; make the stronger group a child of the other";
            findings.error(file, priority.position.line, message);
        }

        if let Some(layer) = typed.get("vars").cloned().and_then(to_layer) {
            check_overridden(file, key.scalar()?, node, &layer, group_files, findings);
            layers.insert(key.scalar()?.to_owned(), layer);
        } else {
            findings.error(
                file,
                node.position.line,
                "the name of a variable must be a word, not a number or a flag",
            );
        }
    }
    Some(layers)
}

/// Reports each variable in a group's `vars` that `group_vars` replaces for the whole group.
fn check_overridden(
    file: &str,
    group: &str,
    vars: &Node,
    layer: &Layer,
    group_files: &BTreeMap<String, Layer>,
    findings: &mut Findings,
) {
    for (key, _) in vars.pairs() {
        let name = key.scalar().unwrap_or_default();
        let winner = [group, ALL]
            .into_iter()
            .find_map(|owner| Some((owner, group_files.get(owner)?.get(name)?)));
        let Some((owner, value)) = winner else {
            continue;
        };

        // Refuse a group's exception that loses to the value for all hosts, because nobody intends that.
        let cause = format!("this {name} has no effect, because group_vars/{owner} replaces it");
        let line = key.position.line;
        if owner != group && layer.get(name) != Some(value) {
            findings.report(
                Check::OverriddenVariable,
                file,
                line,
                format!("{cause}; remove it, or move it to group_vars/{group}.yml"),
            );
        } else {
            findings.report(
                Check::RedundantVariable,
                file,
                line,
                format!("{cause}; keep only one"),
            );
        }
    }
}

/// Converts a mapping whose keys are all text.
fn to_layer(value: VarValue) -> Option<Layer> {
    let VarValue::Map(pairs) = value else {
        return None;
    };

    let mut layer = Layer::new();
    for (key, value) in pairs {
        let VarValue::Text(name) = key else {
            return None;
        };
        layer.insert(name, value);
    }
    Some(layer)
}

/// Reads `group_vars` or `host_vars`. `known` has the groups or hosts of all sites of the directory.
fn read_directory(
    sources: &Sources,
    noun: &str,
    known: &BTreeSet<&str>,
    findings: &mut Findings,
) -> BTreeMap<String, Layer> {
    let directory = format!("{noun}_vars");
    let mut paths = sources.list_below(&directory);
    paths.retain(|path| known.contains(path) || !is_ignored(path));
    paths.sort_by(|left, right| left.split('/').cmp(right.split('/')));

    let mut layers: BTreeMap<String, Layer> = BTreeMap::new();
    let mut entries = BTreeMap::new();
    for path in paths {
        let file = format!("{directory}/{path}");
        let (entry, below) = path.split_once('/').unwrap_or((path, ""));
        if !is_read_by_ansible(below) {
            findings.report(
                Check::SkippedVariableFile,
                &file,
                1,
                "skipped, as Ansible would; a variable file ends in .yml, .yaml or .json",
            );
            continue;
        }
        let Some(layer) = read_file(sources, &file, findings) else {
            continue;
        };

        let owner = strip_extension(entry);
        let first = *entries.entry(owner).or_insert(entry);
        if !known.contains(owner) {
            let remedy = suggestion(owner, known.iter().copied());
            findings.report(
                Check::OrphanVariableFile,
                &file,
                1,
                format!(
                    "no site file has the {noun} {owner}, so rename or remove this file{remedy}"
                ),
            );
        } else if first != entry {
            findings.error(
                &file,
                1,
                format!(
                    "{directory}/{first} also has the variables of {owner}; keep only one of them"
                ),
            );
        }
        layers.entry(owner.to_owned()).or_default().extend(layer);
    }
    layers
}

/// Returns the group or the host that an entry of `group_vars` or `host_vars` belongs to.
pub(crate) fn strip_extension(entry: &str) -> &str {
    EXTENSIONS
        .iter()
        .find_map(|extension| entry.strip_suffix(extension))
        .unwrap_or(entry)
}

/// Returns whether Ansible reads this path below the directory of a group or a host.
fn is_read_by_ansible(path: &str) -> bool {
    let (directories, name) = path.rsplit_once('/').unwrap_or(("", path));
    let has_known_extension = EXTENSIONS.iter().any(|extension| name.ends_with(extension));
    !directories.contains('.') && (has_known_extension || !name.contains('.'))
}
