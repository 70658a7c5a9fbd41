//! Refuses a start for which systemd has not found a credential that a drop-in names by its path.
//!
//! systemd fails such a start by itself, unless the credential has a fallback, as those of the packaged units do. Without
//! this check, a missing certificate or CA would turn TLS or the verification of clients off.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::drop_ins::{find_files, own_unit};
use super::environment::directives;
use crate::config::sources::credentials::is_given;
use crate::host::Failure;

/// Checks that each credential that the unit of this process loads from a path has arrived.
///
/// # Errors
///
/// [`Failure::Environment`]: systemd has passed the fallback instead. A later start may find the file.
pub fn check_credentials() -> Result<(), Failure> {
    let (Some(directory), Some(unit)) = (std::env::var_os("CREDENTIALS_DIRECTORY"), own_unit())
    else {
        return Ok(());
    };

    let (files, _) = find_files(Path::new("/"), &unit);
    let texts: Vec<String> = files
        .iter()
        .filter_map(|path| fs::read_to_string(path).ok())
        .collect();

    for (name, source) in list_sources(&texts) {
        let passed = Path::new(&directory).join(&name);
        if passed.exists() && !is_given(&passed) {
            return Err(Failure::Environment(format!(
                "{unit} loads the credential {name} from {source}, which systemd has not found; create that \
                 file, or correct the drop-in and run systemctl daemon-reload"
            )));
        }
    }
    Ok(())
}

/// Returns the paths from which the files of a unit load credentials, by the name of the credential.
fn list_sources(texts: &[String]) -> BTreeMap<String, String> {
    let mut sources = BTreeMap::new();
    for (key, value) in texts.iter().flat_map(|text| directives(text)) {
        if !matches!(key.as_str(), "LoadCredential" | "LoadCredentialEncrypted") {
            continue;
        }

        if value.is_empty() {
            sources.clear();
        } else {
            let (name, source) = value.split_once(':').unwrap_or((value.as_str(), ""));
            sources.insert(name.to_owned(), source.to_owned());
        }
    }

    // A source without a slash is the name of an inherited credential, which is optional.
    sources.retain(|_, source| source.contains('/'));
    sources
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_path_that_is_in_effect_is_required() {
        for (lines, wanted) in [
            ("", ""),
            ("LoadCredential=etcd.ca:/ca", "/ca"),
            ("LoadCredential=etcd.ca:%E/ca", "%E/ca"),
            ("LoadCredentialEncrypted=etcd.ca:/ca", "/ca"),
            ("LoadCredential=etcd.ca:fleet.ca", ""),
            ("LoadCredential=etcd.ca:/ca\nLoadCredential=etcd.ca", ""),
            ("LoadCredential=etcd.ca:/ca\nLoadCredential=", ""),
        ] {
            let texts = [
                String::from("[Service]\nLoadCredential=etcd.ca\n"),
                format!("[Service]\n{lines}\n"),
            ];
            let sources = Vec::from_iter(list_sources(&texts).into_values());
            assert_eq!(sources.join(" "), wanted, "{lines}");
        }
    }
}
