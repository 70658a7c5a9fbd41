//! Finds the hooks, announcers and opt-ins that a host keeps although the document lacks them, because another
//! document has set them up. This module does no I/O.

use std::collections::BTreeSet;

use oxetcd_base::yaml::report::Report;
use oxetcd_hookfile::schema::opt_in::parse_opt_in;

use super::check::{self, Announcement};
use super::document::{Document, HooksFrom};
use super::hook_record::{HookFile, HostHooks};
use super::origins::{Item, Origin, Origins, Selection, report_removal};
use super::paths::{self, ANNOUNCE_RECORD, DOCUMENT};
use super::plan;

/// The items that stay, and what later runs need to know about them.
pub(super) struct KeptItems {
    pub(super) hooks: Vec<HookFile>,
    pub(super) announcers: BTreeSet<String>,
    /// The items that the document itself sets up.
    pub(super) wanted: BTreeSet<Item>,
    /// The new record of origins, or `None` if the host has no item.
    pub(super) record: Option<String>,
    /// Whether the document is, or becomes, the one that the host boots with.
    pub(super) is_boot_document: bool,
}

/// Returns the kept hooks and announcers, and adds the kept parts of the opt-in to `document`.
pub(super) fn find(
    document: &mut Document,
    announcements: Option<&[Announcement]>,
    hooks: &HostHooks,
    origins: &Origins,
    read_file: &dyn Fn(&str) -> Option<String>,
    report: &mut Report,
) -> KeptItems {
    let written = BTreeSet::from_iter(document.list_paths().map(|path| paths::clean(&path.value)));
    let mut origins = origins.clone();
    if written.contains(DOCUMENT) {
        // This is user-data with an embedded document, which replaces the one that the host boots with.
        origins.current = Origin::Boot;
    }

    let is_boot_document = origins.current == Origin::Boot;
    let announced = list_announced(&origins, read_file);
    let mut selection = Selection::new(origins, report);
    let hooks = find_hooks(document, &written, hooks, &mut selection);
    let announcers = find_announcers(document, announcements, announced, &mut selection);
    let removed = keep_opt_in(document, &written, read_file, &mut selection);

    let (wanted, record) = selection.finish();
    for item in removed {
        report_removal(&item, report);
    }
    KeptItems {
        hooks,
        announcers,
        wanted,
        record,
        is_boot_document,
    }
}

/// Lists the services for which earlier runs have set up an announcer: since the boot, or so that it outlasts a boot.
pub(super) fn list_announced(
    origins: &Origins,
    read_file: &dyn Fn(&str) -> Option<String>,
) -> BTreeSet<String> {
    let record = read_file(ANNOUNCE_RECORD).unwrap_or_default();
    let has_copy =
        |name: &&str| read_file(&paths::kept_variables(&plan::announcer(name))).is_some();

    let names = record
        .lines()
        .chain(origins.list_announced().filter(has_copy));
    let names = names.filter(|name| check::is_service_name(name));
    names.map(String::from).collect()
}

fn find_hooks(
    document: &Document,
    written: &BTreeSet<String>,
    host: &HostHooks,
    selection: &mut Selection<'_>,
) -> Vec<HookFile> {
    // A hook whose file is gone, or is replaced through `write_files`, is no longer one of `coreos.hooks`.
    let is_present =
        |name: &&String| host.files.contains_key(*name) && !written.contains(&paths::hook(name));
    let present = host.recorded.keys().filter(is_present);
    let present = present.cloned().map(Item::Hook).collect();

    let wanted = document.hooks.as_ref().map(|hooks| {
        let names = hooks.iter().filter_map(|hook| hook.name.as_ref());
        names.map(|name| Item::Hook(name.value.clone())).collect()
    });
    let kept = selection.select(&present, wanted, document.emptied.hooks);

    let recorded = host.recorded.clone().into_iter();
    recorded
        .filter(|(name, _)| kept.contains(&Item::Hook(name.clone())))
        .map(|(name, content)| HookFile { name, content })
        .collect()
}

fn find_announcers(
    document: &Document,
    announcements: Option<&[Announcement]>,
    mut names: BTreeSet<String>,
    selection: &mut Selection<'_>,
) -> BTreeSet<String> {
    let present = names.iter().cloned().map(Item::Announcer).collect();
    let wanted = announcements.map(|items| {
        let names = items.iter().map(|item| item.name.clone());
        names.map(Item::Announcer).collect()
    });

    let kept = selection.select(&present, wanted, document.emptied.announcements);
    names.retain(|name| kept.contains(&Item::Announcer(name.clone())));
    names
}

/// Adds the kept parts of the host's opt-in to `document`, because `hooks-from` and `site` share one file. Returns the
/// parts that are removed.
fn keep_opt_in(
    document: &mut Document,
    written: &BTreeSet<String>,
    read_file: &dyn Fn(&str) -> Option<String>,
    selection: &mut Selection<'_>,
) -> Vec<Item> {
    let is_replaced = written.contains(&paths::opt_in());
    let generated = plan::read_generated_opt_in(read_file).filter(|_| !is_replaced);
    let present = generated.map_or(HooksFrom::Absent, HooksFrom::OptIn);
    let is_selected = document.hooks_from != HooksFrom::Skipped;

    // The host has only one list of prefixes, so a second document must not displace those of the first.
    let mut prefix_lines = document.hooks_from.to_prefix_lines();
    if !prefix_lines.is_empty()
        && drops_prefix(&present.to_prefix_lines(), &prefix_lines)
        && let Some(owner) = selection.find_other_owner(&Item::HooksFrom)
    {
        prefix_lines.clear();
        document.ignored.items.push(format!(
            "hooks-from, which lacks a prefix from the document {owner}; list that prefix too, or first apply hooks-from: []"
        ));
    }

    let mut text = String::new();
    let mut removed = Vec::new();
    for (item, is_emptied, old, new) in [
        (
            Item::HooksFrom,
            document.emptied.hooks_from,
            present.to_prefix_lines(),
            prefix_lines,
        ),
        (
            Item::Site,
            false,
            present.to_site_line(),
            document.hooks_from.to_site_line(),
        ),
    ] {
        let to_items = |lines: &str| BTreeSet::from_iter((!lines.is_empty()).then(|| item.clone()));
        let wanted = is_selected.then(|| to_items(&new));
        let is_kept = selection
            .select(&to_items(&old), wanted, is_emptied)
            .contains(&item);

        if is_selected && !is_kept && !old.is_empty() && new.is_empty() {
            removed.push(item);
        }
        text += if is_kept { &old } else { &new };
    }

    if !text.is_empty() {
        document.hooks_from = HooksFrom::OptIn(text);
    }
    removed
}

/// Returns whether the opt-in `new` lacks a prefix of `old`, or has it in the other keyspace.
fn drops_prefix(old: &str, new: &str) -> bool {
    let parse = |text| parse_opt_in(text).ok()?.prefixes;
    let (Some(old), Some(new)) = (parse(old), parse(new)) else {
        return false;
    };
    let is_dropped = |prefix| old.api != new.api || !new.prefixes.contains(prefix);
    old.prefixes.iter().any(is_dropped)
}
