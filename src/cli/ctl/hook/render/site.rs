//! The inputs of `etcdctl render`: the merged keys files, and the hooks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use oxetcd_agent::hook::{CheckoutError, CheckoutHook};
use oxetcd_base::api::Api;
use oxetcd_base::secrecy::is_secret;
use oxetcd_fleet::hook_keys::{hide_details, is_hook_key, to_hook_name};
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_site::keys_file::{KeysFile, list_parents};

use crate::Exit;
use crate::frame::terminal::diff::to_safe_line;
use crate::frame::terminal::log::print_line;

/// The result of loading each hook, by hook name.
pub(super) type Hooks = BTreeMap<String, Result<CheckoutHook, CheckoutError>>;

/// The merged content of the given keys files, which have the format that `etcdctl apply` reads. If
/// several files set a key, the last file wins.
#[derive(Default)]
pub(super) struct SiteKeys(BTreeMap<(Api, String), SiteValue>);

struct SiteValue {
    bytes: Vec<u8>,
    is_secret: bool,
}

impl SiteKeys {
    /// Reads and merges the keys files at `paths`, and prints their warnings.
    pub(super) fn read(paths: &[PathBuf]) -> Result<Self, Exit> {
        let mut keys = Self::default();
        for path in paths {
            let file = KeysFile::read(path).map_err(|error| {
                let line = error
                    .line
                    .map(|line| format!(":{line}"))
                    .unwrap_or_default();
                Exit::usage(to_safe_line(
                    format!("{}{line}: {error}", path.display()).as_bytes(),
                ))
            })?;
            for (line, text) in file.list_warnings() {
                print_line(None, &format!("warning: {}:{line}: {text}", path.display()));
            }

            for (key, value) in file.values() {
                let value = SiteValue {
                    bytes: value.to_vec(),
                    is_secret: is_secret(key.as_bytes(), value, file.is_secret),
                };
                keys.0
                    .insert((file.api.unwrap_or_default(), key.to_owned()), value);
            }
        }

        keys.check_tree()?;
        Ok(keys)
    }

    /// Fails if one keys file gives a v2 key a value, while another uses the same key as a
    /// directory.
    fn check_tree(&self) -> Result<(), Exit> {
        for (_, key) in self.0.keys().filter(|(api, _)| *api == Api::V2) {
            let has_value = |parent: &&str| self.0.contains_key(&(Api::V2, (*parent).to_owned()));
            if let Some(parent) = list_parents(key).find(has_value) {
                return Err(Exit::usage(format!(
                    "{parent} has a value in one file, so in v2 it cannot be the directory of {key} in another"
                )));
            }
        }
        Ok(())
    }

    pub(super) fn list(&self, wanted: Api) -> Vec<(&[u8], &[u8])> {
        self.0
            .iter()
            .filter(|((api, _), _)| *api == wanted)
            .map(|((_, key), value)| (key.as_bytes(), value.bytes.as_slice()))
            .collect()
    }

    /// Returns a warning for each key or subtree that `hook` watches but that no keys file provides.
    pub(super) fn warn_of_missing(&self, hook: &Hook) -> Vec<String> {
        let mut warnings = Vec::new();
        for subject in hook.subject().with_keys(&hook.more_keys) {
            let matching = self.0.keys().filter(|(_, key)| subject.has_key(key));
            let apis: Vec<Api> = matching.map(|(api, _)| *api).collect();
            if apis.contains(&hook.api) {
                continue;
            }

            let remedy = if apis.is_empty() {
                "add a further keys file with stand-ins for its keys"
            } else {
                "give the keys file and the hook the same `api`"
            };
            warnings.push(format!("no keys file has {}; {remedy}", subject.label()));
        }
        warnings
    }

    /// Returns whether `hook` watches a key whose value is secret.
    pub(super) fn has_secret_value(&self, hook: &Hook) -> bool {
        let subjects = hook.subject().with_keys(&hook.more_keys);
        self.list_secrets(hook.api)
            .any(|key| subjects.iter().any(|subject| subject.has_key(key)))
    }

    /// Returns whether the value of `key` is secret.
    pub(super) fn is_secret(&self, api: Api, key: &str) -> bool {
        self.list_secrets(api).any(|secret| secret == key)
    }

    fn list_secrets(&self, wanted: Api) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .filter(move |((api, _), value)| *api == wanted && value.is_secret)
            .map(|((_, key), _)| key.as_str())
    }

    /// Parses the value of each key below `prefixes` as a hook definition. Skips hidden v2 keys.
    pub(super) fn read_hooks(&self, prefixes: &[String]) -> Result<Hooks, Exit> {
        let mut hooks = Hooks::new();
        for prefix in prefixes {
            let directory = prefix.trim_end_matches('/');
            let count_before = hooks.len();

            for ((api, key), value) in &self.0 {
                if !is_hook_key(*api, directory, key) {
                    continue;
                }

                let name = to_hook_name(key);
                if hooks.contains_key(name) {
                    return Err(Exit::usage(format!(
                        "{key} is a second hook with the name {name}; rename one of them"
                    )));
                }

                let mut hook = CheckoutHook::from_key(*api, key, &value.bytes);
                if value.is_secret
                    && let Err(CheckoutError::InvalidKey(_, reason)) = &mut hook
                {
                    *reason = hide_details(reason);
                }
                hooks.insert(name.to_owned(), hook);
            }

            if hooks.len() == count_before {
                return Err(Exit::usage(format!(
                    "--hooks-from: no keys file has a key below {prefix} that hosts would load as a hook"
                )));
            }
        }
        Ok(hooks)
    }
}

/// Adds the hooks in `directory` to `hooks`, replacing any existing hook of the same name.
pub(super) fn add_directory(hooks: &mut Hooks, directory: &Path) -> Result<(), Exit> {
    let names = HookDirectory::list_names(directory).map_err(|error| {
        Exit::usage(format!(
            "cannot read the hooks in {}: {error}; name them with --hooks-dir or --hooks-from",
            directory.display()
        ))
    })?;
    HookDirectory::warn_of_misnamed(directory, print_line);

    for name in names {
        let path = directory.join(format!("{name}.yaml"));
        if hooks.contains_key(&name) {
            let warning = format!(
                "warning: {} replaces the hook in the keys file",
                path.display()
            );
            print_line(Some(&name), &warning);
        }
        hooks.insert(name, CheckoutHook::from_file(&path));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_v2_keys_hidden_below_the_prefix_are_skipped() {
        let mut keys = SiteKeys::default();
        for (api, key) in [
            (Api::V2, "/_hooks/app"),
            (Api::V2, "/_hooks/_notes"),
            (Api::V2, "/_hooks/_old/app"),
            (Api::V2, "/_hooks2/other"),
            (Api::V3, "/_hooks/_new/web"),
        ] {
            let value = SiteValue {
                bytes: Vec::new(),
                is_secret: false,
            };
            keys.0.insert((api, key.to_owned()), value);
        }

        let hooks = keys.read_hooks(&[String::from("/_hooks/")]).expect("hooks");

        assert_eq!(Vec::from_iter(hooks.keys()), ["app", "web"]);
    }
}
