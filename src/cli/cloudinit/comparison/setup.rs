//! Reads how `etcd.service` would start, with the code that the daemon itself uses.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use oxetcd_base::cluster::join_token::JoinToken;
use oxetcd_lifecycle::membership::worker_trust::parse_token;
use oxetcd_system::config::sources::credentials::{self, CONFIG, PEER_SECRET};
use oxetcd_system::config::sources::file::SYSTEM_PATH;
use oxetcd_system::config::{Action, ConfigError, MemberConfig, read_action};
use oxetcd_system::host::systemd::ServiceOptions;
use oxetcd_system::host::systemd::sandbox::DATA_DIRECTORY;

use super::preview::Preview;
use crate::merge::NAME;
use crate::paths::{self, CREDENTIAL_STORE};
use crate::prepare::EtcdOptions;

/// The variables whose files are read together with the options.
const OPTION_FILES: [&str; 3] = ["ETCD_CONFIG", "ETCD_CONFIG_FILE", "ETCD_PEERS_FILE"];

/// Everything that decides how etcd starts, apart from its data.
#[derive(PartialEq, Eq)]
pub(super) struct Setup {
    pub(super) options: EtcdOptions,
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
    /// Reads the setup from `preview`. The data directory is that of the host at `root`.
    pub(super) fn read(preview: &Preview, root: &Path) -> Self {
        let mut options = ServiceOptions::read(preview.root()).values;
        options.retain(|name, _| name.starts_with("ETCD_") || name == "DAEMON_ARGS");

        let variables = to_variables(&options, preview, root);
        let config = match read_action([OsString::from("-check")], &variables) {
            Ok(Action::Check { config, .. } | Action::Run { config, .. }) => Ok(config),
            Ok(Action::Help | Action::Version | Action::PrintConfig { .. }) => {
                Err(InvalidOptions::OnlyPrints)
            }
            Err(error) => Err(InvalidOptions::Refused(error)),
        };

        let named = config.iter().flat_map(|config| list_files(config));
        let files = named.map(|path| (path.clone(), fs::read(preview.locate(path)).ok()));
        Self {
            files: files.collect(),
            options,
            config,
        }
    }

    /// Returns the value of a variable. As in the daemon, an empty value counts as unset.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let value = self.options.get(name).map(|value| value.trim());
        value.filter(|value| !value.is_empty())
    }

    pub(super) fn data_directory(&self) -> &str {
        find_data_directory(&self.options)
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

pub(crate) fn find_data_directory(options: &EtcdOptions) -> &str {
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

/// Returns the daemon's environment, with the paths of its option files moved into `preview`.
fn to_variables(
    options: &EtcdOptions,
    preview: &Preview,
    root: &Path,
) -> BTreeMap<String, OsString> {
    let store = preview.locate(Path::new(CREDENTIAL_STORE));
    let system_file = preview.locate(Path::new(SYSTEM_PATH));
    let mut variables = BTreeMap::new();

    // Name the default file, because the daemon would look for it outside the preview.
    let has_other_file = store.join(CONFIG).exists() || options.contains_key("ETCD_CONFIG_FILE");
    if system_file.exists() && !has_other_file {
        variables.insert(String::from("ETCD_CONFIG"), system_file.into());
    }

    for (name, value) in options {
        let is_option_file = OPTION_FILES.contains(&name.as_str()) && value.starts_with('/');
        let value = if is_option_file {
            preview.locate(Path::new(value)).into()
        } else {
            value.into()
        };
        variables.insert(name.clone(), value);
    }

    let data = paths::below(root, find_data_directory(options));
    variables.insert(String::from("ETCD_DATA_DIR"), data.into());
    variables.insert(String::from("CREDENTIALS_DIRECTORY"), store.into());
    variables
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
