//! Reads the document that a host applies at each boot, and tells it from a document that is given by hand.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use oxetcd_base::yaml::report::Report;

use super::addresses::{Addresses, Kind};
use super::document::Sections;
use super::embedded;
use super::existing_files::Existing;
use super::merge::HostState;
use super::origins::{Item, Origin, Origins};
use super::paths::{self, DOCUMENT, USER_DATA_COPY};
use super::plan::to_digest;
use super::prepare::{Context, Prepared, prepare_with};
use super::sources::Source;

/// The places of the boot's document, the highest priority first. The copy of the user-data precedes the user-data,
/// because it is the version that was last applied.
const PLACES: [&str; 6] = [
    DOCUMENT,
    "/run/credstore/etcd.cloud-config",
    "/run/credentials/@system/etcd.cloud-config",
    USER_DATA_COPY,
    "/var/lib/cloud/instance/cloud-config.txt",
    "/var/lib/cloud/instance/user-data.txt",
];

/// The document that a host has kept for its boots.
pub(super) struct BootDocument {
    /// The content, which is empty if the host has no document, and `None` if it cannot be read.
    bytes: Option<Vec<u8>>,
}

impl BootDocument {
    pub(super) fn read(root: &Path) -> Self {
        for path in list_places(root) {
            match fs::read(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                result => return Self { bytes: result.ok() },
            }
        }
        let bytes = Some(Vec::new());
        Self { bytes }
    }

    /// Returns whether the host may have a document with a `coreos` section.
    pub(super) fn is_present(&self) -> bool {
        self.bytes.as_deref().is_none_or(embedded::has_section)
    }

    /// Lists the items that the document names. Returns `None` if it cannot be read, or is not valid.
    pub(super) fn list_items(&self, host: &HostState) -> Option<BTreeSet<Item>> {
        // Use example addresses, because this run may not know the real ones.
        let mut addresses = Addresses::default();
        for kind in Kind::ALL {
            addresses.set_example(kind);
        }

        let prepared = self.prepare(host.clone(), addresses, &Origins::default(), &|_| None)?;
        Some(prepared.items)
    }

    /// Prepares the document as the packaged unit does. Returns `None` if it cannot be read, or is not valid.
    pub(super) fn prepare(
        &self,
        host: HostState,
        addresses: Addresses,
        origins: &Origins,
        read_file: &dyn Fn(&str) -> Option<String>,
    ) -> Option<Prepared> {
        let context = Context {
            sections: Sections::from_names(["coreos"]).ok()?,
            host,
            addresses,
            is_at_boot: true,
            ..Context::default()
        };
        prepare_with(
            self.bytes.as_ref()?,
            &context,
            origins,
            read_file,
            &|_| Existing::Missing,
            &mut Report::default(),
        )
    }
}

/// Returns the origin of the document that `source` names. Standard input has no name by which a later
/// document could be recognized as the same one.
pub(super) fn find_origin(source: &Source, root: &Path) -> Origin {
    match source {
        Source::File(name) if name == "-" => Origin::Argument(name.clone()),
        Source::File(name) if is_place(name, root) => Origin::Boot,
        Source::File(name) => {
            let path = std::path::absolute(name).unwrap_or_else(|_| name.into());
            Origin::Argument(paths::clean(&path.to_string_lossy()))
        }
        Source::Url(url) => Origin::Argument(match url.split_once('?') {
            // Notes print the origin, so replace the query, which often is a signature, by the start of its digest.
            Some((address, query)) => format!("{address}?{}", &to_digest(query)[..8]),
            None => url.clone(),
        }),
        Source::CloudInit | Source::Credentials | Source::ConfigDrive(_) | Source::ProcCmdline => {
            Origin::Boot
        }
    }
}

fn is_place(file: &str, root: &Path) -> bool {
    let mut places = list_places(root).flat_map(fs::canonicalize);
    fs::canonicalize(file).is_ok_and(|file| places.any(|place| place == file))
}

fn list_places(root: &Path) -> impl Iterator<Item = PathBuf> {
    PLACES.iter().map(|path| paths::below(root, path))
}
