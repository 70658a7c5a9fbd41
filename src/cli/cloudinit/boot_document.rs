//! Reads the document that a host applies at each boot, and tells it from a document that is given by hand.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use oxetcd_base::util::redact;
use oxetcd_base::yaml::report::Report;

use super::addresses::Kind;
use super::document::Sections;
use super::existing_files::Existing;
use super::merge::{HostState, NAME};
use super::origins::{Item, Origin, Origins};
use super::paths::{self, DOCUMENT, USER_DATA_COPY};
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

/// The document that a host has kept for its boots. It is empty if the host has none.
pub(super) struct BootDocument(Vec<u8>);

impl BootDocument {
    pub(super) fn read(root: &Path) -> Self {
        let bytes = list_places(root).find_map(|path| fs::read(path).ok());
        Self(bytes.unwrap_or_default())
    }

    /// Lists the items that the document names. Returns `None` if it is not valid.
    pub(super) fn list_items(&self, host: &HostState) -> Option<BTreeSet<Item>> {
        self.prepare(host).map(|prepared| prepared.items)
    }

    /// Returns the name that the document gives etcd once the host is named `hostname`, if that differs from today's.
    pub(super) fn find_new_name(&self, host: &HostState, hostname: &str) -> Option<String> {
        let find_name = |host: &HostState| self.prepare(host)?.etcd_options.remove(NAME);
        let renamed = HostState {
            hostname: Some(hostname.to_owned()),
            ..host.clone()
        };

        let name = find_name(&renamed)?;
        (name != find_name(host)?).then_some(name)
    }

    /// Reads the section that the boot applies. The addresses are examples, because this run may not know the real ones.
    fn prepare(&self, host: &HostState) -> Option<Prepared> {
        let mut context = Context {
            sections: Sections::from_names(["coreos"]).ok()?,
            host: host.clone(),
            ..Context::default()
        };
        for kind in Kind::ALL {
            context.addresses.set_example(kind);
        }

        prepare_with(
            &self.0,
            &context,
            &Origins::default(),
            &|_| None,
            &|_| Existing::Missing,
            &mut Report::default(),
        )
    }
}

/// Returns the origin of the document that `source` names.
pub(super) fn find_origin(source: &Source, root: &Path) -> Origin {
    match source {
        Source::File(name) if name == "-" => Origin::Argument(name.clone()),
        Source::File(name) if is_place(name, root) => Origin::Boot,
        Source::File(name) => {
            let path = std::path::absolute(name).unwrap_or_else(|_| name.into());
            Origin::Argument(paths::clean(&path.to_string_lossy()))
        }
        Source::Url(url) => {
            // Leave out the query, which often is a signature that changes with each download.
            let address = url.split('?').next().unwrap_or(url);
            Origin::Argument(redact::message(address).to_string())
        }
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
