//! Checks the documents from which hooks take their variables.

use std::collections::BTreeSet;

use oxetcd_base::util::plural::join_names;
use oxetcd_base::util::user_file;
use oxetcd_base::yaml::typed::read_variables;
use oxetcd_fleet::report::is_valid_name;
use oxetcd_hookfile::schema::settings::HOST;
use oxetcd_template::engine::check_vars;

use super::Checker;
use super::finding::{Finding, Place, Severity};
use super::hooks::CheckedHook;

impl Checker<'_> {
    /// Validates the changed keys of the hook's `vars`. Returns whether the hook can use them.
    pub(super) fn check_changed_vars(&mut self, hook: &CheckedHook) -> bool {
        let origin = format!("variables of {}", hook.describe());
        let read = list_vars_keys(hook);
        let patterns = &hook.inputs.vars;
        let mut is_valid = true;

        for (&key, &value) in &self.changes {
            // Accept any name for `${host}`, to include the hosts that have not joined yet.
            let is_vars = patterns.iter().any(|pattern| is_vars_key(pattern, key));
            if !is_vars || hook.templates.iter().any(|template| template.key == key) {
                continue;
            }

            let finding = if let Some(Err(error)) = value.map(|document| check_vars(key, document))
            {
                // A key that no host reads may match by chance, as `/vars/README` matches `/vars/${host}`.
                let is_read = read.contains(key);
                is_valid &= !is_read;
                let severity = if is_read {
                    Severity::Error
                } else {
                    Severity::Warning
                };
                Finding::new(severity, error.to_string()).at(Place::new(key, error.line))
            } else if value.is_none() && patterns.iter().any(|required| required == key) {
                is_valid = false;
                Finding::warning(format!("this removes {key}, without which the hook fails"))
                    .at(Place::new(key, None))
            } else {
                continue;
            };

            self.findings.push(finding.with_origin(&origin));
        }
        is_valid
    }

    /// Warns of documents that look like the variables of a host, but that nothing reads.
    pub(super) fn check_unread_vars(&mut self, hooks: &[CheckedHook]) {
        let mut known = BTreeSet::from_iter(hooks.iter().flat_map(list_vars_keys));
        let mut prefixes: BTreeSet<&str> = BTreeSet::new();
        for template in hooks.iter().flat_map(|hook| &hook.templates) {
            known.insert(template.key.clone());
            known.extend(
                template
                    .reads
                    .list_keys()
                    .into_iter()
                    .map(|(key, _)| key.to_owned()),
            );
            prefixes.extend(template.reads.list_prefixes());
        }

        // Check only changed keys. All hooks that may read those are affected, and so are in `hooks`.
        for (&key, &value) in &self.changes {
            let Some(document) = value else {
                continue;
            };
            if known.contains(key) || prefixes.iter().any(|prefix| key.starts_with(*prefix)) {
                continue;
            }

            let intended = hooks.iter().find_map(|hook| {
                let mut patterns = hook.inputs.vars.iter();
                Some((
                    hook,
                    patterns.find(|pattern| is_meant_for(hook, pattern, key))?,
                ))
            });
            if let Some((hook, pattern)) = intended
                && !list_variables(document).is_empty()
            {
                let text = format!(
                    "no host reads the variables in {key}: the hook {} reads {pattern}, and runs on {}; \
                     rename the key, unless its host joins later",
                    hook.name,
                    join_names(hook.hosts.iter().map(|host| host.name.as_str()))
                );
                self.findings
                    .push(Finding::warning(text).at(Place::new(key, None)));
            }
        }
    }
}

/// Lists the keys from which any of the hook's hosts takes variables.
pub(super) fn list_vars_keys(hook: &CheckedHook) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    for pattern in &hook.inputs.vars {
        keys.extend(
            hook.hosts
                .iter()
                .map(|host| pattern.replace(HOST, &host.name)),
        );
    }
    keys
}

/// Lists the names that a document defines. An invalid document defines none.
pub(super) fn list_variables(document: &[u8]) -> Vec<String> {
    let text = user_file::decode(document).unwrap_or_default();
    let variables = read_variables(&text).into_iter().flatten();
    variables.map(|(name, _)| name).collect()
}

/// Returns whether `key` seems to be meant for a pattern with `${host}`.
fn is_meant_for(hook: &CheckedHook, pattern: &str, key: &str) -> bool {
    let Some((start, _)) = pattern.split_once(HOST) else {
        return false;
    };
    if !hook.watches(key) {
        return false;
    }

    // The watched directory itself also has keys for other purposes.
    let has_own_directory = !hook
        .inputs
        .keys
        .iter()
        .any(|root| root == start.trim_end_matches('/'));
    if is_vars_key(pattern, key) || (has_own_directory && key.starts_with(start)) {
        return true;
    }

    // Recognize a host's file in the wrong directory, or with a domain or another extension.
    let file = key.rsplit('/').next().unwrap_or_default();
    let mut hosts = hook.hosts.iter();
    hosts.any(|host| to_stem(&host.name).eq_ignore_ascii_case(to_stem(file)))
}

fn to_stem(name: &str) -> &str {
    name.split('.').next().unwrap_or_default()
}

/// Returns whether `key` matches a `vars` pattern, in which `${host}` stands for any host name.
fn is_vars_key(pattern: &str, key: &str) -> bool {
    let Some(start) = pattern.find(HOST) else {
        return pattern == key;
    };

    let count = pattern.matches(HOST).count();
    let length = key.len().saturating_sub(pattern.len() - count * HOST.len()) / count;
    key.get(start..start + length)
        .is_some_and(|name| is_valid_name(name) && pattern.replace(HOST, name) == key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_placeholder_stands_for_one_name() {
        assert!(is_vars_key("/c/${host}.yml", "/c/w1.yml"));
        assert!(is_vars_key("/c/${host}/${host}", "/c/w1/w1"));

        assert!(!is_vars_key("/c/${host}/${host}", "/c/w1/w2"));
        for key in ["/c/.yml", "/c/a/w1.yml", "/d/w1.yml", "/c/w1.j2", "/"] {
            assert!(!is_vars_key("/c/${host}.yml", key), "{key}");
        }
    }
}
