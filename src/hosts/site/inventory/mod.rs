//! The site file: the members, the groups, and the targets that follow from the groups.
//!
//! A *target* is a named host, or `@ROLE` for the unnamed hosts that have this role.

pub(crate) mod addresses;
mod ansible_config;
pub(crate) mod clients;
pub(crate) mod variables;

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::cluster::address::PEER_PORT;
use oxetcd_base::yaml::node::Node;
use oxetcd_base::yaml::report::suggestion;

use crate::checks::Extent;
use crate::diagnostic::findings::Findings;
use crate::load::sources::{Sources, is_yaml};
use crate::settings::document::{Document, Names, read_exemptions, read_names, read_pairs};
use crate::settings::{Kind, SITE, SITE_REQUIRED};
use addresses::{Addresses, parse_member_address};
use clients::{Client, read_clients};

/// The group that contains every target.
pub(super) const ALL: &str = "all";

/// The group that Ansible always defines, for the hosts that have no other.
const UNGROUPED: &str = "ungrouped";

/// The limits of a site file. They are far above the size of a fleet that a cluster serves.
const HOSTS_MAX: usize = 10_000;
const GROUPS_MAX: usize = 2000;
const MEMBERSHIPS_MAX: usize = 200_000;
const INSTANCES_MAX: usize = 100_000;

/// The lowest port at which a program without privileges may listen.
pub const UNPRIVILEGED_PORT_MIN: u16 = 1024;

/// The part of a site that a client needs to reach its cluster and to join hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    pub name: String,
    /// The address of each member, as it is written.
    pub members: BTreeMap<String, String>,
    /// The hosts that a group names.
    pub hosts: BTreeSet<String>,
    /// The roles that a group names.
    pub roles: BTreeSet<String>,
    /// The members' v3 address, or `None` if the site leaves that to each member.
    pub v3: Option<V3Port>,
    pub clients: BTreeMap<String, Client>,
}

/// The value of `v3-port`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum V3Port {
    Open(u16),
    Off,
}

#[derive(Default)]
pub(super) struct Inventory {
    pub(super) file: String,
    pub(super) name_line: usize,
    pub(super) header: Header,
    /// The groups, always including [`ALL`].
    pub(super) groups: BTreeMap<String, Group>,
    /// The groups of each target, with the lowest precedence first.
    pub(super) targets: BTreeMap<String, Vec<String>>,
    /// The line that names each target and each member.
    pub(super) lines: Names,
    pub(super) addresses: Addresses,
    /// The named hosts, in the order of their first mention.
    pub(super) host_order: Vec<String>,
    /// The words of another site's invalid file. Each may be the name of a host, a group or a service.
    pub(super) possible_names: BTreeSet<String>,
    /// The groups, in the order of the file.
    group_order: Vec<String>,
}

#[derive(Default)]
pub(super) struct Group {
    /// The group's targets, including those of its descendants, in the order of Ansible's `groups`.
    pub(super) targets: Vec<String>,
    pub(super) services: Names,
    /// The names and lines of the child groups, in the order of the file.
    children: Vec<(String, usize)>,
}

impl Inventory {
    /// Reads a site file. After an error, the result has only the readable parts.
    pub(super) fn read(sources: &Sources, file: &str, findings: &mut Findings) -> Self {
        let mut inventory = Self {
            file: file.to_owned(),
            ..Self::default()
        };
        let Some(document) = Document::read(sources, file, SITE, false, findings) else {
            return inventory;
        };
        let root = &document.root;

        for name in SITE_REQUIRED.iter().filter(|name| root.get(name).is_none()) {
            findings.error(file, 1, format!("the required setting `{name}` is missing"));
        }
        if let Some(name) = root.get("name") {
            inventory.header.name = name.scalar().unwrap_or_default().to_owned();
            inventory.name_line = name.position.line;
        }

        read_exemptions(root, &Extent::Site, findings);

        for (key, section) in read_pairs(root, "groups") {
            document.check_literal("a group", key, Kind::Group, findings);
            inventory.add_group(key, section, findings);
        }
        let hosts = inventory.header.hosts.len();
        if !inventory.check_count("hosts", hosts, HOSTS_MAX, findings)
            || !inventory.check_count("groups", inventory.groups.len(), GROUPS_MAX, findings)
        {
            return inventory;
        }

        inventory.read_members(&document, findings);
        inventory.read_v3_port(root, findings);
        inventory.header.clients = read_clients(&document, &inventory.header, findings);
        inventory.addresses = Addresses::read(&document, findings);
        inventory.link_groups(findings);

        let groups = inventory.groups.values();
        let instances = groups
            .map(|group| group.targets.len() * group.services.len())
            .sum();
        inventory.check_count("instances of services", instances, INSTANCES_MAX, findings);
        inventory
    }

    /// Returns a header without hosts and roles, if the site's name and members are valid.
    pub(super) fn read_without_groups(sources: &Sources) -> Option<Header> {
        let document = Document::read_part(sources, &sources.site_file, &["name", "members"])?;
        let mut findings = Findings::default();
        let mut inventory = Self::default();

        let name = document.root.get("name")?;
        document.check_literal("`name`", name, Kind::Name, &mut findings);
        inventory.read_members(&document, &mut findings);
        if findings.check().is_err() || inventory.header.members.is_empty() {
            return None;
        }
        Some(Header {
            name: name.scalar()?.to_owned(),
            ..inventory.header
        })
    }

    /// Reads the other site files of the directory. Their mistakes are not reported, because even a warning
    /// would block this site under `--strict`.
    pub(super) fn read_others(sources: &Sources) -> Vec<Self> {
        let mut others = Vec::new();
        for (file, source) in &sources.files {
            if file.contains('/') || !is_yaml(file) || *file == sources.site_file {
                continue;
            }
            let mut mistakes = Findings::default();
            let mut other = Self::read(sources, file, &mut mistakes);

            let text = source.to_lossy_text();
            if other.header.members.is_empty() && !is_like_site_file(&text) {
                continue;
            }
            if mistakes.check().is_err() {
                other.possible_names = list_words(&text);
            }
            others.push(other);
        }
        others
    }

    /// Returns whether a group lists the service, or may list it once the file is valid.
    pub(super) fn can_list_service(&self, service: &str) -> bool {
        let mut groups = self.groups.values();
        self.possible_names.contains(service)
            || groups.any(|group| group.services.contains_key(service))
    }

    /// Returns the targets that run a service.
    pub(super) fn list_targets(&self, service: &str) -> BTreeSet<String> {
        let groups = self
            .groups
            .values()
            .filter(|group| group.services.contains_key(service));
        groups
            .flat_map(|group| group.targets.iter().cloned())
            .collect()
    }

    /// Returns whether two groups are the same, or one contains the other.
    pub(super) fn are_related(&self, left: &str, right: &str) -> bool {
        self.list_family(left).contains(&right) || self.list_family(right).contains(&left)
    }

    /// Lists the groups with their named hosts, in the order of Ansible's `groups`.
    pub(super) fn list_groups(&self) -> Vec<(String, Vec<String>)> {
        let built_in = [ALL, UNGROUPED];
        let written = self.group_order.iter().map(String::as_str);
        let names = built_in
            .into_iter()
            .chain(written.filter(|name| !built_in.contains(name)));

        let mut groups = Vec::new();
        for name in names {
            let targets = self
                .groups
                .get(name)
                .into_iter()
                .flat_map(|group| &group.targets);
            let hosts = targets.filter(|target| !target.starts_with('@'));
            groups.push((name.to_owned(), hosts.cloned().collect()));
        }
        groups
    }

    /// Returns whether `count` is within its `limit`, and otherwise reports an error.
    fn check_count(&self, noun: &str, count: usize, limit: usize, findings: &mut Findings) -> bool {
        if count > limit {
            let message = format!("the site exceeds the limit of {limit} {noun}; split it");
            findings.error(&self.file, 1, message);
        }
        count <= limit
    }

    fn read_members(&mut self, document: &Document, findings: &mut Findings) {
        let Some(members) = document.root.get("members") else {
            return;
        };
        if members.is_map() && members.pairs().is_empty() {
            findings.error(
                &self.file,
                members.position.line,
                "`members` is empty; write {h1: 10.0.0.1}",
            );
        }

        let mut owners = BTreeMap::new();
        for (key, value) in members.pairs() {
            document.check_literal("a member", key, Kind::Host, findings);
            let name = key.scalar().unwrap_or_default();
            let text = value.scalar().unwrap_or_default();
            let line = key.position.line;

            match parse_member_address(text).map(|address| owners.insert(address, name)) {
                Ok(None) => {}
                Ok(Some(other)) => findings.error(
                    &self.file,
                    line,
                    format!("{name} has the address of {other}; give each member its own"),
                ),
                Err(error) => {
                    findings.error(&self.file, line, format!("the address of {name} {error}"))
                }
            }
            self.header.members.insert(name.to_owned(), text.to_owned());
            self.lines.entry(name.to_owned()).or_insert(line);
        }
    }

    fn read_v3_port(&mut self, root: &Node, findings: &mut Findings) {
        let Some(node) = root.get("v3-port") else {
            return;
        };

        // The table of settings has refused every other value.
        let Some(port) = node.scalar().and_then(|text| text.parse().ok()) else {
            self.header.v3 = Some(V3Port::Off);
            return;
        };
        self.header.v3 = Some(V3Port::Open(port));

        if (1..UNPRIVILEGED_PORT_MIN).contains(&port) {
            let message = format!(
                "`v3-port`: etcd does not run as root, so it cannot listen at {port}; choose a port from {UNPRIVILEGED_PORT_MIN} on, usually 2379"
            );
            findings.error(&self.file, node.position.line, message);
        }

        let is_client_port =
            |text: &String| parse_member_address(text).is_ok_and(|member| member.port == port);
        if port == PEER_PORT || self.header.members.values().any(is_client_port) {
            let message = format!(
                "`v3-port`: {port} is already the client port or the peer port of a member; choose another"
            );
            findings.error(&self.file, node.position.line, message);
        }
    }

    fn add_group(&mut self, key: &Node, section: &Node, findings: &mut Findings) {
        let name = key.scalar().unwrap_or_default();
        let mut group = Group {
            services: read_names(section, "services"),
            ..Group::default()
        };

        let membership = ["hosts", "children", "role"]
            .into_iter()
            .find_map(|setting| section.get(setting));
        match membership {
            Some(node) if name == ALL => {
                let message =
                    "`all` has the hosts of all other groups, and takes only `services` and `vars`";
                findings.error(&self.file, node.position.line, message);
            }
            None if name != ALL && !group.services.is_empty() => {
                let message = format!(
                    "the group {name} has services, but no `hosts`, `children` or `role`; write `hosts: []` for none"
                );
                findings.error(&self.file, key.position.line, message);
            }
            Some(_) | None => {}
        }

        let read_list = |setting: &str| -> Vec<(String, usize)> {
            let Some(node) = section.get(setting) else {
                return Vec::new();
            };
            let items = if node.is_map() {
                Vec::from_iter(node.pairs().iter().map(|(name, _)| name))
            } else {
                Vec::from_iter(node.children())
            };
            items
                .into_iter()
                .filter_map(|item| Some((item.scalar()?.to_owned(), item.position.line)))
                .collect()
        };
        group.children = read_list("children");
        let mut targets = read_list("hosts");
        for (host, _) in &targets {
            if self.header.hosts.insert(host.clone()) {
                self.host_order.push(host.clone());
            }
        }
        if let Some(node) = section.get("role")
            && let Some(role) = node.scalar()
        {
            // Roles span the cluster, so a shared role would give one site's secrets to another's hosts.
            let site = &self.header.name;
            if !role.starts_with(&format!("{site}.")) {
                let message = format!(
                    "the role {role} must begin with the site's name, so that no other site shares its hosts; write {site}.{name}"
                );
                findings.error(&self.file, node.position.line, message);
            }

            self.header.roles.insert(role.to_owned());
            targets.push((format!("@{role}"), node.position.line));
        }

        for (target, line) in targets {
            self.lines.entry(target.clone()).or_insert(line);
            group.targets.push(target);
        }
        self.groups.insert(name.to_owned(), group);
        self.group_order.push(name.to_owned());
    }

    /// Adds the targets of descendants to each group, and lists the groups of each target.
    fn link_groups(&mut self, findings: &mut Findings) {
        let children = self.groups.values().flat_map(|group| &group.children);
        let nested: BTreeSet<&str> = children.map(|(child, _)| child.as_str()).collect();
        let roots = self
            .group_order
            .iter()
            .filter(|name| *name != ALL && !nested.contains(name.as_str()));
        let roots = roots.map(|name| (name.clone(), 1)).collect();
        self.groups.entry(ALL.to_owned()).or_default().children = roots;
        if !self.check_children(findings) {
            return;
        }

        let mut expanded = Vec::new();
        let mut memberships = 0;
        for name in self.sort_by_depth() {
            let mut seen = BTreeSet::new();
            let family = self.list_family(name).into_iter();
            let targets = family.flat_map(|group| &self.groups[group].targets);
            let targets: Vec<String> = targets
                .filter(|target| seen.insert(*target))
                .cloned()
                .collect();

            memberships += targets.len();
            if !self.check_count(
                "memberships of hosts in groups",
                memberships,
                MEMBERSHIPS_MAX,
                findings,
            ) {
                return;
            }
            expanded.push((name.to_owned(), targets));
        }

        for (name, targets) in expanded {
            for target in &targets {
                self.targets
                    .entry(target.clone())
                    .or_default()
                    .push(name.clone());
            }
            self.groups.entry(name).or_default().targets = targets;
        }
    }

    /// Reports unknown children and cycles. Returns whether there are none.
    fn check_children(&self, findings: &mut Findings) -> bool {
        let mut is_valid = true;
        for (name, group) in self.groups.iter().filter(|(name, _)| *name != ALL) {
            for (child, line) in &group.children {
                let message = if !self.groups.contains_key(child) {
                    let remedy = suggestion(child, self.groups.keys().map(String::as_str));
                    format!("`children` names the unknown group {child}{remedy}")
                } else if self.list_family(child).contains(&name.as_str()) {
                    format!("the group {name} contains itself through {child}; remove that child")
                } else {
                    continue;
                };
                findings.error(&self.file, *line, message);
                is_valid = false;
            }
        }
        is_valid
    }

    /// Returns a group and its descendants, breadth first.
    fn list_family<'a>(&'a self, name: &'a str) -> Vec<&'a str> {
        let mut family = vec![name];
        let mut seen = BTreeSet::from([name]);
        let mut next = 0;
        while let Some(parent) = family.get(next).copied() {
            for child in self.list_children(parent) {
                if seen.insert(child) {
                    family.push(child);
                }
            }
            next += 1;
        }
        family
    }

    /// Sorts the groups by their longest distance from `all`, and then by name. They must have no cycle.
    fn sort_by_depth(&self) -> Vec<&str> {
        let mut sorted: Vec<&str> = Vec::new();
        let mut level = BTreeSet::from([ALL]);
        while !level.is_empty() {
            sorted.retain(|name| !level.contains(name));
            sorted.extend(level.iter().copied());
            level = level
                .iter()
                .flat_map(|name| self.list_children(name))
                .collect();
        }
        sorted
    }

    fn list_children(&self, name: &str) -> Vec<&str> {
        let children = self
            .groups
            .get(name)
            .into_iter()
            .flat_map(|group| &group.children);
        children.map(|(child, _)| child.as_str()).collect()
    }
}

/// Returns whether YAML or JSON, which may be invalid, lacks at most one required setting of a site file.
fn is_like_site_file(text: &str) -> bool {
    let has = |name: &str| {
        text.contains(&format!("\"{name}\":"))
            || text
                .lines()
                .any(|line| line.split(':').next() == Some(name))
    };
    SITE_REQUIRED.iter().filter(|name| !has(name)).count() <= 1
}

/// Lists the words outside comments.
fn list_words(text: &str) -> BTreeSet<String> {
    let is_separator = |letter: char| !letter.is_alphanumeric() && !"-_.".contains(letter);
    text.lines()
        .filter_map(|line| line.split('#').next())
        .flat_map(|line| line.split(is_separator))
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect()
}
