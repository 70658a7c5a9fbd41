//! Finds values that would reach a file encrypted, damaged or unprotected.

use std::collections::BTreeSet;

use super::Checker;
use super::finding::{Finding, Place};
use super::hooks::{CheckedHook, CheckedTemplate};
use super::keys::HookKeys;
use super::vars::{list_variables, list_vars_keys};
use crate::api::Api;
use crate::watched::tree::{clean, is_within};

/// The customary prefix of secrets. It counts without a mark, which only a key's readers can see.
const SECRETS: &str = "/secrets";

const READABLE_BY_OTHERS: u32 = 0o004;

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
                if hook.watches(key) && value.is_some_and(|value| str::from_utf8(value).is_err()) {
                    self.findings.push(describe_damage(hook, key));
                }
            }
        }

        let mut variables = Vec::new();
        for key in list_vars_keys(hook) {
            if let Some(document) = keys.values.get(&key) {
                variables.push((key, list_variables(document)));
            }
        }

        for template in &hook.templates {
            let mut sources = list_sources(hook, template, keys, &variables);
            if !hook.is_changed && !self.is_changed(&template.key) {
                sources.retain(|key| self.is_changed(key));
            }

            self.check_encoding(hook, template, &sources, keys);
            self.check_mode(hook, template, &sources, keys).await;
            if sources.contains(template.key.as_str()) {
                self.check_comment(hook, template).await;
            }
        }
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

    /// Warns if the template writes a secret to a world-readable file.
    async fn check_mode(
        &mut self,
        hook: &CheckedHook,
        template: &CheckedTemplate,
        sources: &BTreeSet<&str>,
        keys: &HookKeys,
    ) {
        let Some(file) = hook.find_file(template) else {
            return;
        };
        let (setting, reason) = match file.mode {
            Some(mode) if mode & READABLE_BY_OTHERS == 0 => return,
            Some(_) => ("mode", "is world-readable"),
            None => ("dest", "is world-readable if the hook creates it"),
        };

        for &key in sources {
            let is_public = keys
                .values
                .get(key)
                .is_some_and(|value| is_public_pem(value));
            if is_public || !self.counts_as_secret(key).await {
                continue;
            }

            let text = format!(
                "{} gets the secret {key}, and {reason}; set `mode: \"0600\"`, or \"0640\" with an `owner`",
                file.dest.display()
            );
            let finding = Finding::warning(text)
                .at(hook.locate_setting(Some(template.index), setting))
                .at(hook.locate_line(template, None))
                .at(Place::new(key, None));
            return self.add(finding.with_origin(&hook.describe()));
        }
    }

    /// Warns of a secret that serves as its own template, and has what Jinja takes for a comment.
    async fn check_comment(&mut self, hook: &CheckedHook, template: &CheckedTemplate) {
        let key = &template.key;
        let has_comment = template
            .text
            .as_ref()
            .is_some_and(|text| text.contains("{#"));
        let is_plain_value = !template.is_inline && template.reads.tokens.is_empty();

        if has_comment && is_plain_value && self.counts_as_secret(key).await {
            let text = format!(
                "the secret {key} would not arrive unchanged, because `source-key` reads it as a template; \
                 use `inline: \"{{{{ get('{key}') | safe }}}}\"`"
            );
            let finding = Finding::warning(text)
                .at(hook.locate_setting(Some(template.index), "source-key"))
                .at(Place::new(key, None));
            self.add(finding.with_origin(&hook.describe()));
        }
    }

    async fn counts_as_secret(&mut self, key: &str) -> bool {
        is_within(&clean(key), SECRETS) || self.is_secret(key).await == Some(true)
    }
}

/// Lists the keys whose values may appear in a template's output. `variables` has the names that
/// each key of `vars` defines.
fn list_sources<'k>(
    hook: &CheckedHook,
    template: &'k CheckedTemplate,
    keys: &'k HookKeys,
    variables: &'k [(String, Vec<String>)],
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
            sources.insert(key.as_str());
        }
    }
    sources
}

fn describe_damage(hook: &CheckedHook, key: &str) -> Finding {
    let text = format!(
        "the value of {key} is not UTF-8, so a template would damage it; store it as Base64, and decode it in the hook's command"
    );
    Finding::warning(text)
        .at(Place::new(key, None))
        .with_origin(&hook.describe())
}

/// Returns the first line of `value` that has ciphertext, and the tool that has encrypted it.
fn find_ciphertext(value: &[u8]) -> Option<(usize, &'static str)> {
    for (index, line) in str::from_utf8(value).ok()?.lines().enumerate() {
        if line.trim_start().starts_with('#') {
            continue;
        }
        if line.contains("$ANSIBLE_VAULT;") && line.contains(";AES") {
            return Some((index + 1, "ansible-vault"));
        }
        if line.contains("ENC[AES256_GCM,data:") {
            return Some((index + 1, "sops"));
        }
    }
    None
}

/// Returns whether a value has only certificates or public keys, which often share a secret prefix
/// with their private key.
fn is_public_pem(value: &[u8]) -> bool {
    let text = String::from_utf8_lossy(value);
    let mut blocks = text.split("-----BEGIN ").skip(1);
    text.starts_with("-----BEGIN ")
        && blocks.all(|block| block.starts_with("CERTIFICATE") || block.starts_with("PUBLIC KEY"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ciphertext_is_found_but_a_mention_is_not() {
        for (text, expected) in [
            (
                "$ANSIBLE_VAULT;1.1;AES256\n6162",
                Some((1, "ansible-vault")),
            ),
            (
                "a: !vault |\n  $ANSIBLE_VAULT;1.2;AES256;prod\n  6162",
                Some((2, "ansible-vault")),
            ),
            (
                "A=1\nB=ENC[AES256_GCM,data:YQ==,iv:YQ==,tag:YQ==,type:str]",
                Some((2, "sops")),
            ),
            ("cat $ANSIBLE_VAULT_PASSWORD_FILE", None),
            ("# $ANSIBLE_VAULT;1.1;AES256\ncipher: AES256_GCM", None),
        ] {
            assert_eq!(find_ciphertext(text.as_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn a_bundle_with_a_private_key_is_not_public() {
        let certificate = "-----BEGIN CERTIFICATE-----\nYQ==\n-----END CERTIFICATE-----\n";
        let bundle = format!("{certificate}-----BEGIN EC PRIVATE KEY-----\n");

        assert!(is_public_pem(certificate.repeat(2).as_bytes()));
        assert!(!is_public_pem(bundle.as_bytes()));
        assert!(!is_public_pem(b"password"));
    }
}
