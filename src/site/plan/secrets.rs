//! Merges the supplied secrets with the stored ones.

use std::collections::{BTreeMap, BTreeSet};

use super::version::Keys;
use crate::fleet::history::ByteString;
use crate::fleet::site::{StoredSite, layout};
use crate::review::find_ciphertext;
use crate::site::spelling::is_misspelling;
use crate::site::{Check, Compiled, Diagnostic, Place};
use crate::template::site::{Layer, SiteVars, VarValue};

/// The secrets of a site after a change.
#[derive(Default)]
pub(super) struct MergedSecrets {
    /// The keys of the secrets whose values are known.
    pub(super) keys: Keys,
    /// An error for each secret that has no value.
    pub(super) missing: Vec<Diagnostic>,
}

/// Gives each service its listed secrets. A service can take over the stored secret of another.
pub(super) fn merge(compiled: &Compiled, stored: &StoredSite, supplied: &Layer) -> MergedSecrets {
    let site = &compiled.header.name;
    let existing = list_stored(compiled, stored);
    let mut merged = MergedSecrets::default();
    let mut missing = BTreeSet::new();

    for (service, name) in list_used(compiled) {
        let key = layout::secret_key(site, service, name);
        let shared = existing.get(name).copied().flatten();

        if let Some(value) = supplied.get(name) {
            merged.keys.insert(key, value.to_json().into());
        } else if let Some(value) = stored.keys.get(&key).or(shared) {
            merged.keys.insert(key, value.clone());
        } else if !existing.contains_key(name) {
            missing.insert(name);
        }
    }

    for name in missing {
        let message = format!("the secret {name} has no value; supply it with --secrets FILE");
        let error = compiled.locate(Place::Secret(name), message);
        merged.missing.push(error.with_check(Check::MissingSecret));
    }
    merged
}

/// Finds supplied secrets that are unusable or unused, and files that are still encrypted.
pub(super) fn check(compiled: &Compiled, supplied: &Layer) -> Vec<Diagnostic> {
    let used = BTreeSet::from_iter(list_used(compiled).into_iter().map(|(_, name)| name));
    let mut findings = Vec::new();

    for (name, value) in supplied {
        let is_used = used.contains(name.as_str());

        // Refuse a misspelled name, because the secret would keep its old value after a rotation.
        let is_meant =
            |listed: &&str| !supplied.contains_key(*listed) && is_misspelling(name, listed);
        if !is_used && let Some(meant) = used.iter().copied().find(is_meant) {
            let message = format!(
                "the supplied secrets have {name}, but not {meant}; correct the name, or supply both"
            );
            let error = compiled.locate(Place::Secret(meant), message);
            findings.push(error.with_check(Check::MistypedSecret));
            continue;
        }

        let problem = if !is_used {
            "is not stored, because no service on a host lists it in `secrets`"
        } else if *value == VarValue::Null {
            "has no value; give it one, or omit it to keep the stored value"
        } else if value.find_unusable().is_some() {
            "has a YAML tag or a type that templates cannot use; put its value in quotes"
        } else {
            continue;
        };

        let message = format!("the supplied secret {name} {problem}");
        let found = compiled.locate(Place::Secret(name), message);
        findings.push(if is_used {
            found
        } else {
            found.with_check(Check::UnusedSecret)
        });
    }

    for (key, value) in &compiled.keys {
        if let Some((line, tool)) = find_ciphertext(value) {
            let message = format!(
                "this text is encrypted by {tool}, and hosts do not decrypt it; list a secret in `secrets`, and pipe it to --secrets"
            );
            let found = compiled.locate(Place::Key(key, line), message);
            findings.push(found.with_check(Check::EncryptedText));
        }
    }
    findings
}

/// Lists each stored service with each of its secrets.
fn list_used(compiled: &Compiled) -> Vec<(&str, &str)> {
    let mut used = Vec::new();
    for (service, names) in &compiled.secrets {
        used.extend(names.iter().map(|name| (service.as_str(), name.as_str())));
    }
    used
}

/// Returns the stored secrets by name. A value is `None` if the caller may not read it.
fn list_stored<'a>(
    compiled: &Compiled,
    stored: &'a StoredSite,
) -> BTreeMap<String, Option<&'a ByteString>> {
    let mut secrets = BTreeMap::new();
    if compiled.secrets.is_empty() {
        return secrets;
    }

    for (site, service) in stored
        .keys
        .keys()
        .filter_map(|key| layout::parse_hook_key(key))
    {
        let json = stored.keys.get(&layout::vars_key(site, service));
        let vars = json.and_then(|json| SiteVars::from_json(json).ok());

        for name in vars.into_iter().flat_map(|vars| vars.secrets) {
            let value = stored.keys.get(&layout::secret_key(site, service, &name));
            if value.is_some() || !stored.reads_secrets {
                secrets.insert(name, value);
            }
        }
    }
    secrets
}
