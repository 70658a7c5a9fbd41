//! Merges the supplied secrets with the stored ones.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::util::ciphertext::find_ciphertext;
use oxetcd_fleet::history::ByteString;
use oxetcd_fleet::site::StoredSite;
use oxetcd_template::site::{SiteVars, VarValue};
use oxetcd_template::source::{Tag, list_tags};

use super::version::Keys;
use crate::diagnostic::Reach;
use crate::diagnostic::spelling::KnownNames;
use crate::supplied::Misreading;
use crate::{Check, Compiled, Diagnostic, Place, SuppliedSecrets};

/// The secrets of a site after a change.
#[derive(Default)]
pub(super) struct MergedSecrets {
    /// The keys of the secrets whose values are known.
    pub(super) keys: Keys,
    /// An error for each secret that has no value.
    pub(super) missing: Vec<Diagnostic>,
}

/// Gives each service its listed secrets. A service can take over the stored secret of another.
pub(super) fn merge(
    compiled: &Compiled,
    stored: &StoredSite,
    supplied: &SuppliedSecrets,
) -> MergedSecrets {
    let site = &compiled.header.name;
    let existing = list_stored(compiled, stored);
    let mut merged = MergedSecrets::default();
    let mut missing = BTreeSet::new();

    for (service, name) in list_used(compiled) {
        let key = layout::secret_key(site, service, name);
        let shared = existing.get(name).copied().flatten();

        if let Some(value) = supplied.values.get(name) {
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

/// Finds supplied secrets that are misread, unusable or unused, and files that are still encrypted.
pub(super) fn check(
    compiled: &Compiled,
    stored: &StoredSite,
    supplied: &SuppliedSecrets,
) -> Vec<Diagnostic> {
    let used = BTreeSet::from_iter(list_used(compiled).into_iter().map(|(_, name)| name));
    let mut findings = check_spelling(compiled, stored, supplied, &used);
    let known = KnownNames::new(&used);

    for (name, value) in &supplied.values {
        let is_used = used.contains(name.as_str());
        let others = supplied
            .values
            .keys()
            .map(String::as_str)
            .chain(used.iter().copied());
        if is_used && let Some(other) = find_printed_name(value, others) {
            let message = format!(
                "the secret {name} has a tag that names the secret {other}, but a secret is never evaluated; \
                 write the whole value, or combine the secrets in a variable"
            );
            let found = compiled.locate(Place::Secret(name), message);
            let reach = Reach::Secret(name.clone());
            findings.push(found.with_check(Check::TagInSecret).with_reach(reach));
        }

        // Refuse a misspelled name, because the secret would keep its old value after a rotation.
        let is_missing = |listed: &&str| !supplied.values.contains_key(*listed);
        if !is_used && let Some(meant) = known.find_meant(name).into_iter().find(is_missing) {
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
            "has no value; give it one, in quotes if it begins with # or &, or omit it to keep the stored value"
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

/// Lists the misreadings in secrets that would get a new value.
///
/// Whatever YAML has made of the others, the hosts already run with it. A role that may not read the stored
/// secrets cannot tell, and cannot apply either.
pub(super) fn list_new_misreadings<'a>(
    compiled: &Compiled,
    stored: &StoredSite,
    supplied: &'a SuppliedSecrets,
) -> Vec<&'a Misreading> {
    let existing = list_stored(compiled, stored);
    let is_new = |misreading: &&Misreading| match existing.get(&misreading.secret) {
        None => true,
        Some(None) => false,
        Some(Some(value)) => ***value != *supplied.values[&misreading.secret].to_json().as_bytes(),
    };
    supplied.misreadings.iter().filter(is_new).collect()
}

/// Reports the misreadings of the `used` secrets, except those that depend on how a file prints them.
fn check_spelling(
    compiled: &Compiled,
    stored: &StoredSite,
    supplied: &SuppliedSecrets,
    used: &BTreeSet<&str>,
) -> Vec<Diagnostic> {
    let new = list_new_misreadings(compiled, stored, supplied);
    let mut findings = Vec::new();

    for misreading in &supplied.misreadings {
        if misreading.printed.is_some() || !used.contains(misreading.secret.as_str()) {
            continue;
        }

        let check = if new.iter().any(|other| other.secret == misreading.secret) {
            Check::AlteredSecret
        } else {
            Check::AlteredStoredSecret
        };
        findings.push(Diagnostic::new(
            check,
            &supplied.file,
            misreading.line,
            misreading.describe(),
        ));
    }
    findings
}

/// Returns the first of `names` that a tag in `value` would print.
fn find_printed_name<'a>(
    value: &VarValue,
    mut names: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    let scalars = value.list_scalars().into_iter();
    let texts = Vec::from_iter(scalars.filter_map(VarValue::to_text));
    let mut tags: Vec<Tag<'_>> = texts.iter().flat_map(|text| list_tags(text)).collect();
    tags.retain(|tag| !tag.is_statement);
    if tags.is_empty() {
        return None;
    }
    names.find(|name| tags.iter().any(|tag| tag.count_word(name) > 0))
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
