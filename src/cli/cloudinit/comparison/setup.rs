//! Reads how `etcd.service` would start, with the code that the daemon itself uses.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use oxetcd_base::cluster::join_token::JoinToken;
use oxetcd_lifecycle::membership::worker_trust::parse_token;
use oxetcd_system::config::sources::credentials::{self, PEER_SECRET};
use oxetcd_system::config::{Action, ConfigError, MemberConfig, locate_data, read_action};
use oxetcd_system::host::systemd::sandbox::DATA_DIRECTORY;

use super::invocation::Invocation;
use super::preview::locate;
use crate::merge::NAME;
use crate::paths;
use crate::prepare::EtcdOptions;

/// Everything that decides how etcd starts, apart from its data.
#[derive(PartialEq, Eq)]
pub(super) struct Setup {
    /// The options that any source states, by the names of their variables.
    pub(super) options: EtcdOptions,
    /// The data directory, as the options name it.
    pub(super) data_directory: String,
    pub(super) config: Result<Box<MemberConfig>, InvalidOptions>,
    /// The content of each file that the configuration names, or `None` if it cannot be read.
    pub(super) files: BTreeMap<PathBuf, Option<Vec<u8>>>,
}

/// The reason why the daemon would not run with its options.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidOptions {
    #[error(transparent)]
    Refused(ConfigError),
    #[error("with these options, etcd only prints a text")]
    OnlyPrints,
}

impl Setup {
    /// Reads the setup from the files below `view`. The data directory is that of the host at `root`.
    pub(super) fn read(view: &Path, root: &Path) -> Self {
        let mut invocation = Invocation::read(view);
        let options = invocation.list_options();
        let data_directory = get_data_directory(&options).to_owned();

        // The daemon's defaults depend on what is in the data directory.
        let data = paths::below(root, &data_directory);
        if root != Path::new("/") {
            invocation.set("data-dir", &data);
        }
        let config = match read_action(invocation.arguments, &invocation.variables) {
            Ok(Action::Check { mut config, .. } | Action::Run { mut config, .. }) => {
                config.data_dir = locate_data(&data, None).own;
                Ok(config)
            }
            Ok(Action::Help | Action::Version | Action::PrintConfig { .. }) => {
                Err(InvalidOptions::OnlyPrints)
            }
            Err(error) => Err(InvalidOptions::Refused(error)),
        };

        let named = config.iter().flat_map(|config| list_files(config));
        let files = named.map(|path| (path.clone(), fs::read(locate(view, path)).ok()));
        Self {
            files: files.collect(),
            options,
            data_directory,
            config,
        }
    }

    /// Returns the value of an option, given the name of its variable. As in the daemon, an empty value counts as unset.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let value = self.options.get(name).map(|value| value.trim());
        value.filter(|value| !value.is_empty())
    }

    /// Returns the configured name, unless the name in the host's data takes precedence over it.
    pub(super) fn fixed_name(&self) -> Option<&str> {
        match &self.config {
            Ok(config) if config.can_keep_name() => None,
            Ok(config) => Some(&config.name),
            Err(_) => self.get(NAME).filter(|name| !name.contains('%')),
        }
    }

    pub(super) fn is_worker(&self) -> bool {
        let config = self.config.as_ref();
        config.is_ok_and(|config| config.proxy.is_some())
    }

    pub(super) fn is_forced(&self) -> bool {
        self.config.as_ref().is_ok_and(|config| config.force)
    }

    pub(super) fn is_etcd3(&self) -> bool {
        self.config.as_ref().is_ok_and(|config| config.is_etcd3)
    }

    /// Returns the text of the file that `select` picks from the configuration.
    pub(super) fn read_file(&self, select: fn(&MemberConfig) -> Option<&PathBuf>) -> Option<&str> {
        let path = select(self.config.as_ref().ok()?)?;
        str::from_utf8(self.files.get(path)?.as_ref()?).ok()
    }

    pub(super) fn read_token(&self) -> Option<JoinToken> {
        let text = self.read_file(|config| config.managed.token_file.as_ref())?;
        parse_token(text).ok()
    }
}

/// Returns the data directory with which etcd would now start on the host at `root`.
pub(crate) fn find_data_directory(root: &Path) -> String {
    get_data_directory(&Invocation::read(root).list_options()).to_owned()
}

pub(crate) fn get_data_directory(options: &EtcdOptions) -> &str {
    let given = options.get("ETCD_DATA_DIR").map(|path| path.trim());
    given
        .filter(|path| !path.is_empty())
        .map_or(DATA_DIRECTORY, |path| path.trim_end_matches('/'))
}

/// Returns whether systemd passes a secret from a place other than the credential store.
pub(super) fn has_secret_elsewhere(root: &Path) -> bool {
    let passed = [
        "/run/credentials/@system/",
        "/run/credentials/etcd.service/",
    ];
    let mut stores = paths::OTHER_CREDENTIAL_STORES.iter().chain(&passed);
    stores.any(|store| credentials::is_given(&paths::below(root, store).join(PEER_SECRET)))
}

/// Lists the files that the daemon opens when it starts.
fn list_files(config: &MemberConfig) -> Vec<&PathBuf> {
    let mut files = Vec::new();
    for port in config.client_tls.iter().chain(&config.peer_tls) {
        files.extend([&port.cert, &port.key]);
        files.extend(&port.ca);
    }

    files.extend(&config.peer_secret_file);
    files.extend(&config.managed.roles_file);
    files.extend(&config.managed.token_file);
    files
}
