//! Finds values that would reach a file encrypted or damaged.

use std::collections::BTreeSet;

use oxetcd_base::api::Api;
use oxetcd_base::util::ciphertext::find_ciphertext;

use super::Checker;
use super::finding::{Finding, Place, Severity};
use super::hooks::{CheckedHook, CheckedTemplate};
use super::keys::HookKeys;
use super::vars::{list_variables, list_vars_keys};

impl Checker<'_> {
    /// Warns of encrypted values that are new, or new to a hook.
    pub(super) fn check_ciphertext(&mut self, hooks: &[CheckedHook]) {
        for (&key, &value) in &self.wanted {
            let is_new = self.is_changed(key)
                || hooks
                    .iter()
                    .any(|hook| hook.is_changed && hook.watches(key));
            if is_new && let Some((line, tool)) = find_ciphertext(value) {
                let text = format!(
                    "{key} is encrypted by {tool}, and hosts do not decrypt it; \
                     decrypt it, and apply it from a keys file with `secret: true`"
                );
                self.findings
                    .push(Finding::warning(text).at(Place::new(key, Some(line))));
            }
        }
    }

    /// Checks the values that each template of the hook writes to its file.
    pub(super) async fn check_values(&mut self, hook: &CheckedHook, keys: &HookKeys) {
        // A local hook may have further templates, which could read any of its keys.
        if hook.definition.is_none() && !hook.is_guessed && hook.inputs.api == Api::V2 {
            for (&key, &value) in &self.changes {
                let is_copied = hook.inputs.copies.iter().any(|copy| copy.has_key(key));
                if hook.watches(key)
                    && !is_copied
                    && value.is_some_and(|value| str::from_utf8(value).is_err())
                {
                    self.findings.push(describe_damage(hook, key));
                }
            }
        }

        for (template, sources) in self.list_new_sources(hook, keys) {
            self.check_encoding(hook, template, &sources, keys);
            if sources.contains(template.key.as_str()) {
                self.check_comment(hook, template).await;
            }
        }
    }

    /// Lists each template with the keys whose values the change may bring into its output.
    pub(super) fn list_new_sources<'k>(
        &self,
        hook: &'k CheckedHook,
        keys: &'k HookKeys,
    ) -> Vec<(&'k CheckedTemplate, BTreeSet<&'k str>)> {
        let mut variables = Vec::new();
        for key in list_vars_keys(hook) {
            if let Some((key, document)) = keys.values.get_key_value(&key) {
                variables.push((key.as_str(), list_variables(document)));
            }
        }

        let mut templates = Vec::new();
        for template in &hook.templates {
            let mut sources = list_sources(hook, template, keys, &variables);
            if !hook.is_changed && !self.is_changed(&template.key) {
                sources.retain(|key| self.is_changed(key));
            }
            templates.push((template, sources));
        }
        templates
    }

    /// Warns of bytes that the v2 API replaces. With v3 keys, the rendering fails instead.
    fn check_encoding(
        &mut self,
        hook: &CheckedHook,
        template: &CheckedTemplate,
        sources: &BTreeSet<&str>,
        keys: &HookKeys,
    ) {
        if hook.inputs.api != Api::V2 {
            return;
        }

        for &key in sources {
            let is_damaged = match keys.values.get(key).map(|value| str::from_utf8(value)) {
                // A value from a listing has been through the v2 API already.
                Some(Ok(text)) => {
                    !self.wanted.contains_key(key) && text.contains(char::REPLACEMENT_CHARACTER)
                }
                Some(Err(_)) => true,
                None => false,
            };
            if is_damaged {
                self.add(describe_damage(hook, key).at(hook.locate_line(template, None)));
            }
        }
    }

    /// Refuses a secret that serves as its own template, and has what Jinja takes for a comment.
    async fn check_comment(&mut self, hook: &CheckedHook, template: &CheckedTemplate) {
        let key = &template.key;
        let source = template.text.as_deref().unwrap_or_default();
        let has_comment = source.contains("{#");
        let is_plain_value = !template.is_inline && template.reads.tokens.is_empty();

        if has_comment && is_plain_value && self.counts_as_secret(key, source.as_bytes()).await {
            let text = format!(
                "the secret {key} would not arrive unchanged, because `source-key` reads it as a template; \
                 use `copy: {key}` in `files`"
            );
            let finding = Finding::new(Severity::Error, text)
                .at(hook.locate_setting(Some(template.index), "source-key"))
                .at(Place::new(key, None));
            self.add(finding.with_origin(&hook.describe()));
        }
    }
}

/// Lists the keys whose values may appear in a template's output. `variables` has the names that
/// each key of `vars` defines.
fn list_sources<'k>(
    hook: &CheckedHook,
    template: &'k CheckedTemplate,
    keys: &'k HookKeys,
    variables: &[(&'k str, Vec<String>)],
) -> BTreeSet<&'k str> {
    let reads = &template.reads;
    let mut sources = BTreeSet::from([template.key.as_str()]);
    sources.extend(reads.list_keys().into_iter().map(|(key, _)| key));

    for prefix in reads.list_prefixes() {
        let following = keys
            .values
            .range(prefix.to_owned()..)
            .map(|(key, _)| key.as_str());
        sources.extend(following.take_while(|key| key.starts_with(prefix)));
        if hook.watches(prefix) && keys.has_unreadable(prefix) {
            sources.insert(prefix);
        }
    }

    for (key, names) in variables {
        if names.iter().any(|name| reads.tokens.contains(name)) {
            sources.insert(*key);
        }
    }
    sources
}

fn describe_damage(hook: &CheckedHook, key: &str) -> Finding {
    let text = format!(
        "the value of {key} is not UTF-8, so a template would damage it; use `copy: {key}` in `files`"
    );
    Finding::warning(text)
        .at(Place::new(key, None))
        .with_origin(&hook.describe())
}
