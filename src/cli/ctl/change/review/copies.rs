//! Checks that the keys of each `copy` and `copy-dir` exist, and that hosts can copy them.

use oxetcd_fleet::report::inputs::CopySource;
use oxetcd_hookfile::copies::{check_sources, list_wanted};
use oxetcd_hookfile::offline::build_tree;
use oxetcd_template::watched::v3::Warnings;

use super::Checker;
use super::finding::{Finding, Place, Severity};
use super::hooks::CheckedHook;
use super::keys::HookKeys;

/// A `copy` or a `copy-dir` of a hook.
pub(super) struct CheckedCopy {
    pub(super) source: CopySource,
    /// The position among the hook's items, if its definition is known.
    pub(super) index: Option<usize>,
}

impl CheckedCopy {
    pub(super) fn setting(&self) -> &'static str {
        if self.source.is_directory {
            "copy-dir"
        } else {
            "copy"
        }
    }
}

impl CheckedHook {
    pub(super) fn list_copies(&self) -> Vec<CheckedCopy> {
        let Some(definition) = &self.definition else {
            let reported = self.inputs.copies.iter().cloned();
            return reported
                .map(|source| CheckedCopy {
                    source,
                    index: None,
                })
                .collect();
        };

        let items = (definition.hook.templates.len()..).zip(&definition.hook.paths);
        let copies = items.filter_map(|(index, item)| {
            Some(CheckedCopy {
                source: item.to_copy_source()?,
                index: Some(index),
            })
        });
        copies.collect()
    }
}

impl Checker<'_> {
    /// Refuses a change of copies that every host would refuse, such as one beyond a limit.
    pub(super) fn check_copied_paths(&mut self, hook: &CheckedHook, keys: &HookKeys) {
        let is_affected = |source: &CopySource| {
            hook.is_changed || self.changes.keys().any(|key| source.has_key(key))
        };
        if !hook.inputs.copies.iter().any(is_affected) {
            return;
        }

        let values = keys.values.iter();
        let values = Vec::from_iter(values.map(|(key, value)| (key.as_str(), value.as_slice())));
        let tree = build_tree(&hook.subjects, &values, &mut Warnings::default());
        let mut error = check_sources(&hook.inputs, &tree, &values).err();
        if let (None, Some(definition)) = (&error, &hook.definition) {
            let texts = vec![String::new(); definition.hook.templates.len()];
            error = list_wanted(&definition.hook, &tree, texts, &[]).err();
        }

        if let Some(error) = error.filter(|error| !error.is_missing()) {
            let finding = Finding::new(Severity::Error, error.to_string())
                .at(error.key().map(|key| Place::new(key, None)))
                .at(hook.locate_setting(None, "files"));
            self.add(finding.with_origin(&hook.describe()));
        }
    }

    /// Warns of each copy that has nothing to copy after the change.
    pub(super) fn check_copies(&mut self, hook: &CheckedHook, keys: &HookKeys) {
        for copy in hook.list_copies() {
            let source = &copy.source;
            let key = &source.key;
            let has_values = |source: &CopySource| keys.list_copied(source).next().is_some();
            if has_values(source) {
                continue;
            }

            let finding = if !keys.is_unreadable(key) {
                let other_kind = CopySource {
                    key: key.clone(),
                    is_directory: !source.is_directory,
                };
                let problem = match (source.is_directory, has_values(&other_kind)) {
                    (false, false) => "has no value; correct the name, or add the key",
                    (false, true) => "is a directory; use `copy-dir`",
                    (true, false) => {
                        "has no keys below it; correct the name, or add them with `!dir`"
                    }
                    (true, true) => "is a single value; use `copy`",
                };
                Finding::warning(format!("`{}` names {key}, which {problem}", copy.setting()))
            } else if hook.is_changed {
                let text =
                    format!("the copy of {key} was not checked, since that key cannot be read");
                Finding::new(Severity::Note, text)
            } else {
                continue;
            };

            let finding = finding
                .at(hook.locate_setting(copy.index, copy.setting()))
                .at(Place::new(key, None));
            self.add(finding.with_origin(&hook.describe()));
        }
    }
}
