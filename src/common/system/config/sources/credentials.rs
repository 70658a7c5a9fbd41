//! The credentials that systemd passes to a service (`LoadCredential=`): a configuration file, certificates and
//! secrets. Their values are the paths of the files, so none of them is in a unit, a drop-in or a command line.

use std::path::{Path, PathBuf};

use super::env::Variables;
use super::layer::Layer;
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::table::OptionId;
use crate::config::values::TlsFiles;
use crate::config::values::tls_policy::Managed;

/// The credential with a configuration file, which is used in place of the system's.
pub const CONFIG: &str = "etcd.conf";

/// The credential with the secrets of the cluster.
pub const PEER_SECRET: &str = "etcd.peer-secret";

/// The credential with the join token of a worker.
pub const JOIN_TOKEN: &str = "etcd.join-token";

/// The credential with the first roles of a cluster with managed TLS.
pub const ROLES: &str = "etcd.roles";

/// The variable that names a file with the paths in the credential store. The unit writes it, since the service cannot
/// look into the store.
const STORE_LIST: &str = "OXETCD_CREDSTORE_LIST";

/// The stand-in for the path of a credential that was not passed.
const UNSEEN: &str = "(credential not passed)";

/// The content that the packaged units give to a credential that does not exist, with `SetCredential=`. No option
/// accepts it as the content of its file.
const PLACEHOLDER: &[u8] = b"(none)";

/// Options that must come from the same source, each with the names of its credential, the most specific one first: a
/// certificate must not get another one's key. A CA is a group of its own, so that no certificate displaces it.
type Group = &'static [(OptionId, &'static [&'static str])];

const GROUPS: &[Group] = &[
    &[
        (OptionId::CertFile, &["etcd.cert"]),
        (OptionId::KeyFile, &["etcd.key"]),
    ],
    &[(OptionId::CaFile, &["etcd.ca"])],
    &[
        (OptionId::PeerCertFile, &["etcd.peer-cert", "etcd.cert"]),
        (OptionId::PeerKeyFile, &["etcd.peer-key", "etcd.key"]),
    ],
    &[(OptionId::PeerCaFile, &["etcd.peer-ca", "etcd.ca"])],
    &[(OptionId::RolesFile, &[ROLES])],
    &[(OptionId::JoinTokenFile, &[JOIN_TOKEN])],
];

const SERVICE_GROUPS: &[Group] = &[
    &[
        (OptionId::ServiceCertFile, &["etcd-discovery.cert"]),
        (OptionId::ServiceKeyFile, &["etcd-discovery.key"]),
    ],
    &[(OptionId::ServiceEtcdCaFile, &["etcd-discovery.etcd-ca"])],
    &[
        (OptionId::ServiceEtcdCertFile, &["etcd-discovery.etcd-cert"]),
        (OptionId::ServiceEtcdKeyFile, &["etcd-discovery.etcd-key"]),
    ],
];

/// Returns the directory of the credentials that were passed.
pub(crate) fn directory(variables: &Variables) -> Option<PathBuf> {
    variables.get("CREDENTIALS_DIRECTORY").map(PathBuf::from)
}

/// Tells whether the file of a credential exists, and is not the placeholder. An entry that is not a readable file
/// counts as given, so that it fails when it is opened.
pub fn is_given(path: &Path) -> bool {
    let Ok(metadata) = path.symlink_metadata() else {
        return false;
    };

    let is_placeholder = metadata.len() == PLACEHOLDER.len() as u64
        && std::fs::read(path).is_ok_and(|content| content == PLACEHOLDER);
    !is_placeholder
}

/// Reads the credentials of `etcd-discovery`, as [`read`] does.
pub(crate) fn read_service(
    variables: &Variables,
    is_set: impl Fn(OptionId) -> bool,
) -> Result<Layer, ConfigError> {
    check_store(variables, &names(SERVICE_GROUPS))?;
    let layer =
        directory(variables).map(|directory| read_groups(SERVICE_GROUPS, &directory, is_set));
    Ok(layer.unwrap_or_default())
}

/// Reads which credentials are in a directory. `is_set` tells whether an option has a value of higher precedence.
pub(crate) fn read(directory: &Path, is_set: impl Fn(OptionId) -> bool) -> Layer {
    read_groups(GROUPS, directory, is_set)
}

/// Returns the options that the credentials will set, if those exist for which `has_credential` holds.
/// The paths are placeholders.
pub(crate) fn predict(
    has_credential: impl Fn(&str) -> bool,
    is_set: impl Fn(OptionId) -> bool,
) -> Layer {
    let find = |name: &str| has_credential(name).then(|| Path::new("/").join(name));
    find_groups(GROUPS, find, is_set)
}

fn read_groups(groups: &[Group], directory: &Path, is_set: impl Fn(OptionId) -> bool) -> Layer {
    let find = |name: &str| Some(directory.join(name)).filter(|path| is_given(path));
    find_groups(groups, find, is_set)
}

fn find_groups(
    groups: &[Group],
    find: impl Fn(&str) -> Option<PathBuf>,
    is_set: impl Fn(OptionId) -> bool,
) -> Layer {
    let mut layer = Layer::default();
    for group in groups {
        if group.iter().any(|(key, _)| is_set(*key)) {
            continue;
        }
        for (key, names) in *group {
            if let Some((name, path)) = names.iter().find_map(|name| Some((name, find(name)?))) {
                let source = Source::Credential(String::from(*name));
                layer.set(*key, source, path.display().to_string());
            }
        }
    }
    layer
}

/// Returns the layer of credentials between the flags and variables (`above`) and the configuration file, and removes
/// from the file what they replace.
pub(crate) fn read_between(directory: &Path, above: &Layer, file: &mut Layer) -> Layer {
    let lacks = |name: &str| !is_given(&directory.join(name));
    let is_off = |cert| above.find(cert).is_some() && !above.has_value(cert);
    let has_peer_ca = file.has_value(OptionId::PeerCaFile)
        || [above, &*file]
            .iter()
            .any(|layer| layer.find_etcd("peer-trusted-ca-file").is_some());
    // The client port's credentials are only a default for the peer port.
    let unused = [
        (OptionId::CaFile, is_off(OptionId::CertFile)),
        (OptionId::PeerCaFile, is_off(OptionId::PeerCertFile)),
        (OptionId::PeerCaFile, has_peer_ca && lacks("etcd.peer-ca")),
        (
            OptionId::PeerCertFile,
            file.has_value(OptionId::PeerCertFile) && lacks("etcd.peer-cert"),
        ),
    ];
    let mut credentials = read(directory, |key| {
        above.find(key).is_some() || unused.contains(&(key, true))
    });
    for group in GROUPS {
        let Some((credential, _)) = group.iter().find_map(|(key, _)| credentials.find(*key)) else {
            continue;
        };
        let credential = credential.to_string();
        for (key, _) in *group {
            if let Some((source, _)) = file.find(*key).filter(|(_, path)| !path.is_empty()) {
                credentials.note(format!("{source} is overridden by the {credential}"));
            }
            file.remove(*key);
        }
    }
    credentials
}

/// Checks that systemd passed each credential of `etcd` that is in the credential store.
pub(crate) fn check_passed(variables: &Variables) -> Result<(), ConfigError> {
    check_store(variables, &list_names())
}

/// Returns the names of the credentials of `etcd`.
pub fn list_names() -> Vec<&'static str> {
    [names(GROUPS), vec![CONFIG, PEER_SECRET]].concat()
}

fn names(groups: &[Group]) -> Vec<&'static str> {
    groups.concat().iter().map(|(_, names)| names[0]).collect()
}

/// Returns the credentials that the service has and this process cannot see, with [`UNSEEN`] as their path: systemd runs
/// the check of a reload without them.
pub(crate) fn read_unseen(variables: &Variables) -> Layer {
    let list = list_store(variables);
    let is_unseen =
        |name: &str| list.contains(&format!("/{name}\n")) && !is_passed(variables, name);
    let mut layer = Layer::default();
    for (key, names) in GROUPS.concat() {
        if let Some(name) = names.iter().find(|name| is_unseen(name)) {
            layer.set(
                key,
                Source::Credential(String::from(*name)),
                UNSEEN.to_owned(),
            );
        }
    }
    layer
}

/// Tells whether a port uses a credential of [`read_unseen`].
pub(crate) fn has_unseen(files: &TlsFiles) -> bool {
    [&files.cert, &files.key]
        .into_iter()
        .chain(&files.ca)
        .any(|path| path.as_os_str() == UNSEEN)
}

/// Removes the settings of managed TLS that need a credential which this process cannot see.
pub(crate) fn skip_unseen(managed: &mut Managed, variables: &Variables) {
    let has_secret = list_store(variables).contains(&format!("/{PEER_SECRET}\n"));
    managed.is_on &= !has_secret || is_passed(variables, PEER_SECRET);
    for file in [&mut managed.roles_file, &mut managed.token_file] {
        file.take_if(|path| path.as_os_str() == UNSEEN);
    }
}

fn list_store(variables: &Variables) -> String {
    // A drop-in may have removed the command that writes the list.
    let list = variables
        .get(STORE_LIST)
        .and_then(|path| std::fs::read_to_string(path).ok());
    list.unwrap_or_default()
}

fn is_passed(variables: &Variables, name: &str) -> bool {
    directory(variables).is_some_and(|directory| is_given(&directory.join(name)))
}

fn check_store(variables: &Variables, names: &[&str]) -> Result<(), ConfigError> {
    for path in list_store(variables).lines() {
        let file = path.rsplit('/').next().unwrap_or(path);
        let Some(name) = names.iter().find(|name| {
            is_meant(file, name) && !is_passed(variables, name) && !is_passed(variables, file)
        }) else {
            continue;
        };
        let (what, expected) = if file == *name {
            (
                "exists, but systemd did not pass it to the service",
                "a drop-in with LoadCredential=NAME:PATH (for an encrypted file, LoadCredentialEncrypted= and \
                 systemd 250 or later)",
            )
        } else {
            (
                "is not loaded under that name",
                "the file to be renamed or removed",
            )
        };
        return Err(ConfigError::Invalid {
            source: Source::Credential(String::from(*name)),
            value: path.to_owned(),
            what: what.to_owned(),
            expected,
        });
    }
    Ok(())
}

/// Tells whether a file has the name of a credential, apart from separators, case and the usual extensions.
fn is_meant(file: &str, name: &str) -> bool {
    let letters = |text: &str| {
        text.to_ascii_lowercase()
            .replace(['.', '-', '_'], "")
            .replace("crt", "cert")
    };
    matches!(
        letters(file).strip_prefix(&letters(name)),
        Some("" | "pem" | "cert")
    )
}
