//! Reads the keys of a hook, as far as the caller may, and applies the change to them in memory.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_agent::hook::read_part;
use oxetcd_base::secrecy::is_secret;
use oxetcd_base::util::user_file::excerpt;
use oxetcd_fleet::report::inputs::CopySource;
use oxetcd_hookfile::render::decode_template;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::{Tree, clean, is_within};
use oxetcd_template::watched::v3::Warnings;

use super::Checker;
use super::hooks::CheckedHook;
use super::reads::{Reads, Target};

/// The value that a rendering uses for a key that the caller may not read. `1` suits most
/// templates, because it parses as a number, as a boolean and as JSON.
const STAND_IN: &[u8] = b"1";

/// The value that replaces [`STAND_IN`] if the template uses it as text, as in `certificate + key`.
const TEXT_STAND_IN: &[u8] = b"text";

/// The keys that one hook would see after the change.
#[derive(Default)]
pub(super) struct HookKeys {
    pub(super) values: BTreeMap<String, Vec<u8>>,
    /// The watched keys that the caller can read only in part, or not at all.
    pub(super) unreadable: Vec<Subject>,
    /// The prefixes of the change, below which all keys are known.
    owned: Vec<String>,
    /// The keys whose value is a stand-in.
    stand_ins: BTreeSet<String>,
}

impl Checker<'_> {
    /// Returns the hook's keys, and fills in the texts of its templates.
    pub(super) async fn read_inputs(&mut self, hook: &mut CheckedHook) -> HookKeys {
        let mut keys = HookKeys {
            owned: self.proposal.wanted.prefixes.clone(),
            ..HookKeys::default()
        };
        if hook.templates.is_empty() && hook.inputs.copies.is_empty() {
            return keys;
        }

        for subject in &hook.subjects {
            let tree = self.read_listing(subject).await;
            if let Some(tree) = tree {
                keys.add_listing(tree);
            }
            if tree.is_none_or(|tree| tree.coverage.is_partial()) {
                keys.unreadable.push(subject.clone());
            }
        }

        // Take the unchanged values from the proposal too, because a v2 listing has only text.
        keys.values.retain(|key, _| !self.is_changed(key));
        for (&key, &value) in &self.wanted {
            if hook.inputs.keys.iter().any(|root| is_within(key, root)) {
                keys.values.insert(key.to_owned(), value.to_vec());
            }
        }

        for template in &mut hook.templates {
            if !template.is_inline
                && let Some(value) = keys.values.get(&template.key)
            {
                template.text = decode_template(&template.key, value).ok();
            }
            template.reads = Reads::find(template.text.as_deref().unwrap_or_default());
        }
        keys
    }

    /// Returns the value of `key`. Lists all of `prefix`, so that its other keys need no request.
    pub(super) async fn read_value(&mut self, prefix: &str, key: &str) -> Option<Vec<u8>> {
        if let Some(value) = self.wanted.get(key) {
            return Some(value.to_vec());
        }

        let subject = Subject {
            api: self.proposal.wanted.api,
            key: prefix.to_owned(),
            recursive: true,
        };
        let tree = self.read_listing(&subject).await?;
        Some(tree.find(&clean(key))?.bytes()?.to_vec())
    }

    /// Returns whether the `value` of `key` is secret, or `None` if that depends on a mark about which the cluster does
    /// not tell.
    pub(super) async fn is_secret(&mut self, key: &str, value: &[u8]) -> Option<bool> {
        let gets_mark = self.proposal.is_secret && self.wanted.contains_key(key);
        if is_secret(key.as_bytes(), value, gets_mark) {
            return Some(true);
        }

        if !self.secrecy.contains_key(key) {
            let api = self.proposal.wanted.api;
            let response = Box::pin(self.client.is_marked_key(api, key)).await;
            self.secrecy.insert(key.to_owned(), response.ok());
        }
        self.secrecy[key]
    }

    async fn read_listing(&mut self, subject: &Subject) -> Option<&Tree> {
        if !self.listings.contains_key(subject) {
            let mut warnings = Warnings::default();
            let listing = Box::pin(read_part(self.client, subject, 0, None, &mut warnings)).await;
            self.listings.insert(subject.clone(), listing.ok());
        }
        self.listings[subject].as_ref()
    }
}

impl HookKeys {
    /// Returns whether the caller cannot tell the value of `key`, or whether it exists.
    pub(super) fn is_unreadable(&self, key: &str) -> bool {
        let is_listed = self.values.contains_key(key) && !self.stand_ins.contains(key);
        !is_listed
            && !self.is_owned(key)
            && self.unreadable.iter().any(|subject| subject.has_key(key))
    }

    /// Lists the known keys that `source` copies, without a scan of all other keys.
    pub(super) fn list_copied<'k>(&'k self, source: &CopySource) -> impl Iterator<Item = &'k str> {
        let mut first = source.key.clone();
        if source.is_directory {
            first = format!("{}/", first.trim_end_matches('/'));
        }

        let following = self.values.range(first..).map(|(key, _)| key.as_str());
        following.take_while(move |key| source.has_key(key))
    }

    /// Returns whether a key that begins with `prefix` may be unreadable.
    pub(super) fn has_unreadable(&self, prefix: &str) -> bool {
        // Templates may leave out the leading slash.
        let start = prefix.trim_start_matches('/');
        let overlaps = |subject: &Subject| {
            let root = subject.key.trim_start_matches('/');
            root.starts_with(start) || start.starts_with(root)
        };
        !self.is_owned(prefix) && self.unreadable.iter().any(overlaps)
    }

    /// Gives a stand-in to each unreadable key that a template passes to `get`, such as a secret.
    pub(super) fn add_stand_ins(&mut self, reads: &Reads) {
        for call in reads.calls.iter().filter(|call| call.function == "get") {
            if let Target::Key(key) = &call.target
                && self.is_unreadable(key)
            {
                self.values.insert(key.clone(), STAND_IN.to_vec());
                self.stand_ins.insert(key.clone());
            }
        }
    }

    /// Returns whether `message` is about a stand-in, and so might not occur with the real value.
    pub(super) fn is_about_stand_in(&self, message: &str) -> bool {
        self.find_stand_in(message).is_some()
    }

    /// Gives the stand-in that a type mistake blames a value that is no number. Returns whether that has changed it.
    pub(super) fn make_stand_in_text(&mut self, mistake: &str) -> bool {
        let Some(key) = self.find_stand_in(mistake).cloned() else {
            return false;
        };
        let before = self.values.insert(key, TEXT_STAND_IN.to_vec());
        before.as_deref() != Some(TEXT_STAND_IN)
    }

    fn find_stand_in(&self, message: &str) -> Option<&String> {
        let mut keys = self.stand_ins.iter();
        keys.find(|key| message.ends_with(&format!("(key {})", excerpt(key))))
    }

    fn is_owned(&self, key: &str) -> bool {
        self.owned.iter().any(|prefix| is_within(key, prefix))
    }

    fn add_listing(&mut self, tree: &Tree) {
        for node in tree
            .below(&tree.root)
            .into_iter()
            .chain(tree.find(&tree.root))
        {
            if let Some(value) = node.bytes() {
                self.values
                    .insert(node.stored_key().to_owned(), value.to_vec());
            }
        }
    }
}
