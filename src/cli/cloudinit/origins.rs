//! Records which document has set up each hook, announcer and opt-in, so that one document does not remove those of
//! another. This module does no I/O.
//!
//! The record is a JSON object that maps an item, such as `hook motd`, to `null` for the boot's document, or to the
//! argument that was given by hand.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use oxetcd_base::yaml::report::{Position, Report};

/// Something that a document sets up, and that a later document can remove by leaving it out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Item {
    Hook(String),
    /// The announcer of the service with this name.
    Announcer(String),
    HooksFrom,
    Site,
}

/// The place that a document comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The document that the host applies at each boot.
    #[default]
    Boot,
    /// A document that was given by hand, with its path or its URL.
    Argument(String),
}

/// The origins of a host's items, and that of the document which is being applied.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origins {
    pub(crate) current: Origin,
    recorded: BTreeMap<String, Option<String>>,
    /// The items that the kept document names, or `None` if any item may be among them. It decides for the items
    /// without a recorded origin.
    named_at_boot: Option<BTreeSet<Item>>,
}

/// What a run does with the items that the host has.
pub(crate) struct Selection<'a> {
    origins: Origins,
    report: &'a mut Report,
    wanted: BTreeSet<Item>,
    record: BTreeMap<String, Option<String>>,
}

impl Origins {
    pub(crate) fn new(
        current: Origin,
        record: &str,
        named_at_boot: Option<BTreeSet<Item>>,
    ) -> Self {
        Self {
            current,
            recorded: serde_json::from_str(record).unwrap_or_default(),
            named_at_boot,
        }
    }

    /// Lists the services whose announcers have a recorded origin.
    pub(crate) fn list_announced(&self) -> impl Iterator<Item = &str> {
        let items = self.recorded.keys();
        items.filter_map(|item| item.strip_prefix("announcer "))
    }

    /// Returns the origin of an item that the host has. An item without one was probably given by hand.
    fn find(&self, item: &Item) -> Option<Origin> {
        match self.recorded.get(&item.to_string()) {
            Some(argument) => Some(argument.clone().map_or(Origin::Boot, Origin::Argument)),
            None => {
                let names = self.named_at_boot.as_ref();
                let is_named = names.is_none_or(|names| names.contains(item));
                is_named.then_some(Origin::Boot)
            }
        }
    }

    /// Returns whether the current document removes an item of `origin` by leaving it out. `is_emptied` says that the
    /// document has an empty list for such items.
    pub(crate) fn can_remove(&self, origin: Option<&Origin>, is_emptied: bool) -> bool {
        match (&self.current, origin) {
            (Origin::Boot, origin) => origin == Some(&Origin::Boot),
            (Origin::Argument(_), Some(Origin::Boot)) => false,
            (current, origin) => is_emptied || origin == Some(current) && !current.is_stream(),
        }
    }
}

impl Origin {
    /// Returns whether the document came through a pipe, whose name says nothing about which document it is.
    fn is_stream(&self) -> bool {
        let Self::Argument(argument) = self else {
            return false;
        };
        argument == "-" || argument.starts_with("/dev/std") || argument.contains("/fd/")
    }
}

impl<'a> Selection<'a> {
    pub(crate) fn new(origins: Origins, report: &'a mut Report) -> Self {
        Self {
            origins,
            report,
            wanted: BTreeSet::new(),
            record: BTreeMap::new(),
        }
    }

    /// Decides on the items of one section, and returns the `present` ones that stay although the document lacks them.
    /// `wanted` is `None` if `--sections` excludes the section.
    pub(crate) fn select(
        &mut self,
        present: &BTreeSet<Item>,
        wanted: Option<BTreeSet<Item>>,
        is_emptied: bool,
    ) -> BTreeSet<Item> {
        for item in present {
            if let Some(origin) = self.origins.find(item) {
                self.set_origin(item, origin);
            }
        }
        let Some(wanted) = wanted else {
            return BTreeSet::new();
        };

        for item in &wanted {
            // The boot's item stays the boot's, because the next boot writes it again.
            let is_of_boot =
                present.contains(item) && self.origins.find(item) == Some(Origin::Boot);
            if !is_of_boot {
                self.set_origin(item, self.origins.current.clone());
            }
        }

        let mut kept = BTreeSet::new();
        for item in present.difference(&wanted) {
            let origin = self.origins.find(item);
            if !self.origins.can_remove(origin.as_ref(), is_emptied) {
                let message = format!("{item} is kept, because {}", explain(origin.as_ref()));
                self.report.note(Position::default(), message);
                kept.insert(item.clone());
            }
        }

        self.wanted.extend(wanted);
        kept
    }

    /// Returns the other document given by hand that has set up `item`, if the current one is given by hand too.
    pub(crate) fn find_other_owner(&self, item: &Item) -> Option<String> {
        let origin = self.origins.find(item)?;
        let is_foreign =
            self.origins.current != Origin::Boot && !self.origins.can_remove(Some(&origin), false);
        match origin {
            Origin::Argument(argument) if is_foreign => Some(argument),
            Origin::Argument(_) | Origin::Boot => None,
        }
    }

    fn set_origin(&mut self, item: &Item, origin: Origin) {
        let argument = match origin {
            Origin::Boot => None,
            Origin::Argument(argument) => Some(argument),
        };
        self.record.insert(item.to_string(), argument);
    }

    /// Returns the items of the document, and the text of the new record, if there is anything to record.
    pub(crate) fn finish(self) -> (BTreeSet<Item>, Option<String>) {
        let has_items = !self.record.is_empty();
        let record = has_items.then(|| format!("{:#}\n", serde_json::json!(self.record)));
        (self.wanted, record)
    }
}

/// Says that a run removes `item`.
pub(crate) fn report_removal(item: &dyn fmt::Display, report: &mut Report) {
    let message = format!("{item} is removed, because this document does not have it");
    report.note(Position::default(), message);
}

fn explain(origin: Option<&Origin>) -> String {
    match origin {
        Some(Origin::Boot) => String::from(
            "it belongs to the document that this host boots with; to remove it, edit that document and give it to --join",
        ),
        Some(origin @ Origin::Argument(argument)) if !origin.is_stream() => format!(
            "it was given by hand in {argument}; to remove it, edit that document and give it to --from-file again"
        ),
        Some(Origin::Argument(_)) | None => String::from(
            "another document may have set it up; to remove all such items, give --from-file an empty list, as in hooks: []",
        ),
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hook(name) => write!(f, "hook {name}"),
            Self::Announcer(name) => write!(f, "announcer {name}"),
            Self::HooksFrom => f.write_str("hooks-from"),
            Self::Site => f.write_str("site"),
        }
    }
}
