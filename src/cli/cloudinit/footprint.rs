//! Lists what a document leaves on the host. This module does no I/O.
//!
//! A run adds files, accounts, keys and units, but never takes them back, because the host may depend on them by now. So
//! when a corrected document drops one of them, the run says that it stays, and how to remove it.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::util::unit_file::list_directives;
use oxetcd_base::yaml::report::Report;

use super::check::{self, Checked, Verb};
use super::document::{Document, IfExists, Sections};
use super::expansion::Decoder;
use super::origins::{Origin, Origins};
use super::paths::{DOCUMENT, clean};
use super::plan::{File, Plan, Step};

/// The kind of an [`Item`], which gives the meaning of its subject and its detail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A path.
    File,
    /// A path, and the text that was appended to it.
    Appended,
    /// The path of a file that belongs to another user than the one who runs this program.
    FileUser,
    /// The same for the group of a file.
    FileGroup,
    /// A user.
    User,
    /// A user, and one of its supplementary groups.
    Member,
    /// A user who has a password.
    Password,
    /// The path of an `authorized_keys`, and one of its lines.
    Key,
    /// The path of a link to `/dev/null`, and its unit.
    Mask,
    /// A unit.
    Enabled,
    /// The path of a link by which another unit wants or requires an enabled unit, and that enabled unit.
    Link,
    /// A unit.
    Started,
}

/// The kinds that are recorded, with their names in the record.
const NAMES: [(Kind, &str); 10] = [
    (Kind::File, "file"),
    (Kind::Appended, "appended"),
    (Kind::User, "user"),
    (Kind::Member, "member"),
    (Kind::Password, "password"),
    (Kind::Key, "key"),
    (Kind::Mask, "mask"),
    (Kind::Enabled, "enabled"),
    (Kind::Link, "link"),
    (Kind::Started, "started"),
];

/// The number of the record's format.
const FORMAT: u32 = 1;

/// The record's format number, and for each [`Part`] its key and the `[kind, subject, detail]` of its items.
type Record = (u32, Vec<(Part, Vec<[String; 3]>)>);

/// The name of a section, and the argument by which its document was given, or `None` for the boot's document.
type Part = (String, Option<String>);

/// One lasting effect of a document.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Item {
    pub(crate) kind: Kind,
    pub(crate) subject: String,
    pub(crate) detail: String,
}

/// The lasting effects of a document.
#[derive(Debug, Default)]
pub(crate) struct Footprint {
    /// The items of each section that the document has.
    sections: BTreeMap<String, BTreeSet<Item>>,
    /// The items that would defeat a setting of the document, whoever has made them.
    obstacles: BTreeSet<Item>,
    selected: Sections,
    origins: Origins,
}

impl Item {
    fn new(kind: Kind, subject: &str, detail: &str) -> Self {
        Self {
            kind,
            subject: subject.to_owned(),
            detail: detail.to_owned(),
        }
    }
}

impl Footprint {
    /// Starts with `write_files`. Call this before the items that append are resolved.
    pub(crate) fn from_files(document: &Document, selected: &Sections, origins: &Origins) -> Self {
        let mut footprint = Self {
            selected: selected.clone(),
            origins: origins.clone(),
            ..Self::default()
        };
        let mut decoder = Decoder::default();
        for (entry, policy) in document.write_files.iter().zip(&document.file_policies) {
            let path = entry.path.as_ref().map(|path| clean(&path.value));
            // The kept document is meant to outlive the run that writes it.
            let Some(path) = path.filter(|path| path != DOCUMENT) else {
                continue;
            };

            let item = if policy.if_exists == IfExists::Append {
                let added = decoder
                    .decode(entry, &mut Report::default())
                    .unwrap_or_default();
                Item::new(Kind::Appended, &path, &String::from_utf8_lossy(&added))
            } else {
                Item::new(Kind::File, &path, "")
            };
            footprint.add("write_files", item);
        }
        footprint
    }

    /// Adds everything else.
    pub(crate) fn complete(&mut self, document: &Document, checked: &Checked) {
        for file in &checked.files {
            self.add_default_owner(file);
        }

        for user in &checked.users {
            self.add("users", Item::new(Kind::User, &user.name, ""));
            if user.password.as_ref().is_some_and(|hash| !hash.is_empty()) {
                self.add("users", Item::new(Kind::Password, &user.name, ""));
            }
            for group in &user.details.groups {
                self.add("users", Item::new(Kind::Member, &user.name, &group.value));
            }
        }
        for holder in &checked.key_holders {
            let is_listed = document.find_user(&holder.user).is_some();
            let section = if is_listed {
                "users"
            } else {
                "ssh_authorized_keys"
            };
            let path = format!("{}/.ssh/authorized_keys", holder.home);
            for key in &holder.keys {
                self.add(section, Item::new(Kind::Key, &path, key));
            }
        }

        for unit in &checked.units {
            self.add_unit(unit);
        }
        for name in &document.disabled_units {
            self.obstacles.insert(Item::new(Kind::Enabled, name, ""));
        }
    }

    /// Adds the units that `plan` enables although the document only starts them.
    pub(crate) fn add_autostarts(&mut self, plan: &Plan) {
        for autostart in &plan.autostarts {
            self.add(
                "coreos.units",
                Item::new(Kind::Enabled, &autostart.unit, ""),
            );
        }
    }

    /// Notes that a file without an owner should have the default one. A file whose content is current keeps its owner.
    fn add_default_owner(&mut self, file: &check::File) {
        if !self.has(&Item::new(Kind::File, &file.path, "")) {
            return;
        }

        let owner = file.owner.as_ref();
        if owner.is_none_or(|owner| owner.user.is_none()) {
            self.obstacles
                .insert(Item::new(Kind::FileUser, &file.path, ""));
        }
        if owner.is_none_or(|owner| owner.group.is_none()) {
            self.obstacles
                .insert(Item::new(Kind::FileGroup, &file.path, ""));
        }
    }

    fn add_unit(&mut self, unit: &check::Unit) {
        let name = &unit.name;
        let mut items = list_files(unit);
        if unit.mask {
            items.push(Item::new(Kind::Mask, &unit.path(), name));
        }
        if unit.enable {
            items.push(Item::new(Kind::Enabled, name, ""));
            items.extend(list_links(unit));
        }
        if unit.verb.is_some_and(Verb::is_start) {
            items.push(Item::new(Kind::Started, name, ""));
        }
        self.sections
            .entry(String::from("coreos.units"))
            .or_default()
            .extend(items);

        let [lasting, runtime] = [false, true].map(|runtime| check::Unit {
            runtime,
            ..unit.clone()
        });
        if !unit.mask {
            let masks = [&lasting, &runtime].map(|unit| Item::new(Kind::Mask, &unit.path(), name));
            self.obstacles.extend(masks);
        }
        // A file below `/etc` overrides its namesake below `/run`.
        if unit.runtime {
            self.obstacles.extend(list_files(&lasting));
        }
    }

    fn add(&mut self, section: &str, item: Item) {
        self.sections
            .entry(section.to_owned())
            .or_default()
            .insert(item);
    }

    fn has(&self, item: &Item) -> bool {
        self.sections.values().any(|items| items.contains(item))
    }

    /// Lists the items that defeat a setting of the document if the host has them after `plan`.
    pub(crate) fn list_obstacles(&self, plan: &Plan) -> Vec<Item> {
        self.keep_unwanted(self.obstacles.iter().cloned(), plan)
    }

    /// Lists what the document has dropped, compared with the sections that it replaces.
    pub(crate) fn list_dropped(&self, record: &str, plan: &Plan) -> Vec<Item> {
        let mut earlier = parse(record);
        earlier.retain(|part, _| self.replaces(part));

        let items = earlier.into_values().flatten();
        self.keep_unwanted(items.filter(|item| !self.obstacles.contains(item)), plan)
    }

    /// Returns whether the document replaces a section of an earlier one, by the same rule as for hooks.
    fn replaces(&self, (section, argument): &Part) -> bool {
        let is_selected = match section.strip_prefix("coreos.") {
            Some(name) => self.selected.has_coreos(name),
            None => self.selected.has_top(section),
        };
        let origin = argument.clone().map_or(Origin::Boot, Origin::Argument);
        is_selected && self.origins.can_remove(Some(&origin), false)
    }

    /// Leaves out the items that the document has too, or that `plan` replaces.
    fn keep_unwanted(&self, items: impl Iterator<Item = Item>, plan: &Plan) -> Vec<Item> {
        let paths = BTreeSet::from_iter(plan.steps.iter().filter_map(to_path));
        let is_planned = |unit: &str| {
            plan.services
                .iter()
                .any(|service| service.unit == unit && service.verb.is_some())
        };
        let is_replaced = |item: &Item| match item.kind {
            Kind::File | Kind::Mask => paths.contains(item.subject.as_str()),
            Kind::Appended => self.has(&Item::new(Kind::File, &item.subject, "")),
            Kind::Enabled => plan
                .enables
                .iter()
                .any(|enable| enable.unit == item.subject),
            Kind::Started => is_planned(&item.subject),
            // The note on the whole unit or user covers these.
            Kind::Link => !self.has(&Item::new(Kind::Enabled, &item.detail, "")),
            Kind::Password => !self.has(&Item::new(Kind::User, &item.subject, "")),
            Kind::FileUser | Kind::FileGroup | Kind::User | Kind::Member | Kind::Key => false,
        };
        items
            .filter(|item| !self.has(item) && !is_replaced(item))
            .collect()
    }

    /// Returns `record` with the sections of this document replaced, or `None` if that changes nothing.
    pub(crate) fn update(&self, record: &str) -> Option<String> {
        let earlier = parse(record);
        let mut sections = earlier.clone();
        sections.retain(|part, _| !self.replaces(part));

        let argument = match &self.origins.current {
            Origin::Boot => None,
            Origin::Argument(argument) => Some(argument),
        };
        for (section, items) in &self.sections {
            sections.insert((section.clone(), argument.cloned()), items.clone());
        }
        if sections == earlier {
            return None;
        }

        let to_row = |item: Item| {
            let (_, name) = NAMES.iter().find(|(kind, _)| *kind == item.kind)?;
            Some([String::from(*name), item.subject, item.detail])
        };
        let to_rows = |(section, items): (Part, BTreeSet<Item>)| {
            (section, items.into_iter().filter_map(to_row).collect())
        };
        let record: Record = (FORMAT, sections.into_iter().map(to_rows).collect());
        Some(serde_json::json!(record).to_string())
    }
}

fn list_files(unit: &check::Unit) -> Vec<Item> {
    let drop_ins = unit
        .drop_ins
        .iter()
        .map(|drop_in| unit.drop_in_path(&drop_in.name));
    let paths = unit.content.iter().map(|_| unit.path()).chain(drop_ins);
    paths.map(|path| Item::new(Kind::File, &path, "")).collect()
}

/// Lists the links that `systemctl enable` makes for the unit's content. A later `enable` removes none of them.
fn list_links(unit: &check::Unit) -> Vec<Item> {
    let top = if unit.runtime { "/run" } else { "/etc" };
    let name = &unit.name;

    let mut links = Vec::new();
    for directive in list_directives(unit.content.as_deref().unwrap_or_default()) {
        let suffix = match directive.name.as_str() {
            "WantedBy" => "wants",
            "RequiredBy" => "requires",
            "UpheldBy" => "upholds",
            _ => continue,
        };
        for target in directive.value.split_whitespace() {
            let path = format!("{top}/systemd/system/{target}.{suffix}/{name}");
            links.push(Item::new(Kind::Link, &path, name));
        }
    }
    links
}

fn to_path(step: &Step) -> Option<&str> {
    match step {
        Step::Write(File { path, .. })
        | Step::Remove { path, .. }
        | Step::Mask { path, .. }
        | Step::Unmask { path, .. } => Some(path),
        Step::Hostname(_) | Step::Run(_) | Step::Keys(_) => None,
    }
}

/// Parses a record. One that is missing, damaged or of another format counts as empty, because only notes depend on it.
fn parse(record: &str) -> BTreeMap<Part, BTreeSet<Item>> {
    let Ok((FORMAT, sections)) = serde_json::from_str::<Record>(record) else {
        return BTreeMap::new();
    };

    let to_item = |[name, subject, detail]: [String; 3]| {
        let &(kind, _) = NAMES.iter().find(|(_, known)| *known == name)?;
        Some(Item {
            kind,
            subject,
            detail,
        })
    };
    let to_items = |(section, rows): (Part, Vec<[String; 3]>)| {
        (section, rows.into_iter().filter_map(to_item).collect())
    };
    sections.into_iter().map(to_items).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record of format 1.
    const RECORD: &str = r#"[1,[[["users",null],[["user","a",""],["member","a","sudo"]]],[["users","/x"],[["user","b",""]]],[["write_files",null],[["file","/a",""]]]]]"#;

    #[test]
    fn a_document_replaces_only_the_selected_sections_of_its_origin() {
        let mut footprint = Footprint {
            selected: Sections::from_names(["users"]).expect("a section"),
            ..Footprint::default()
        };
        footprint.add("users", Item::new(Kind::User, "a", ""));
        let list_dropped = |footprint: &Footprint| footprint.list_dropped(RECORD, &Plan::default());
        let member = Item::new(Kind::Member, "a", "sudo");
        assert_eq!(list_dropped(&footprint), std::slice::from_ref(&member));

        let updated = footprint.update(RECORD).expect("a change");
        assert_eq!(updated, RECORD.replace(r#",["member","a","sudo"]"#, ""));
        assert_eq!(footprint.update(&updated), None);
        assert_eq!(footprint.list_dropped("[2,", &Plan::default()), []);

        footprint.selected = Sections::default();
        assert_eq!(
            list_dropped(&footprint),
            [member, Item::new(Kind::File, "/a", "")]
        );

        footprint.origins.current = Origin::Argument(String::from("/y"));
        assert_eq!(list_dropped(&footprint), []);

        footprint.origins.current = Origin::Argument(String::from("/x"));
        assert_eq!(list_dropped(&footprint), [Item::new(Kind::User, "b", "")]);
    }
}
