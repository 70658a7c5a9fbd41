//! Predicts the change that a command's own request would make, so that it gets the checks of an apply.

use std::collections::BTreeMap;

use bytes::Bytes;

use oxetcd_base::secrecy::is_secret;
use oxetcd_client::HistoryError;
use oxetcd_fleet::history::{ByteString, ChangeRefusal, KeyDiff, PlannedChange, WantedKeys};

use super::stored::{StoredKey, list_roots};
use super::{Edit, KeyWrite, Keys, WriteRequest};
use crate::Exit;
use crate::frame::session::Session;

/// The effects of a write, while they are collected.
#[derive(Default)]
struct Prediction {
    diffs: BTreeMap<Bytes, KeyDiff>,
    /// The keys and directories at or below which the write may change something.
    paths: Vec<Bytes>,
}

impl KeyWrite<'_> {
    /// Returns the difference that `request` would make now, and describes its result in `wanted`.
    pub(in crate::change) async fn plan(
        &self,
        session: &Session,
        request: &dyn WriteRequest,
        wanted: &mut WantedKeys,
    ) -> Result<PlannedChange, Exit> {
        // It is not known yet whether the values are secret.
        let session = &session.with_secrecy(true);
        let (edits, unlikely) = if request.test(session).await? {
            (&self.edits, &self.other_edits)
        } else {
            (&self.other_edits, &self.edits)
        };

        let Prediction { diffs, mut paths } = self.predict(session, edits).await?;
        // The other branch may run after all, if another write comes first.
        paths.extend(self.predict(session, unlikely).await?.paths);

        let values = diffs.values().filter_map(|diff| {
            let key = str::from_utf8(&diff.key).ok()?;
            Some((key.to_owned(), diff.after.clone()?))
        });
        wanted.keys = values.collect();
        wanted.prefixes = match (edits.as_slice(), unlikely.as_slice()) {
            ([Edit::Put { .. }], []) if wanted.keys.len() == 1 => Vec::new(),
            _ => list_roots(paths.iter().map(Bytes::as_ref)),
        };

        let mut plan = PlannedChange {
            keys: diffs.into_values().collect(),
            ..PlannedChange::default()
        };
        self.ask_cluster(session, edits, wanted, &mut plan).await?;
        plan.keys.retain(|diff| !diff.is_rewrite());
        Ok(plan)
    }

    async fn predict(&self, session: &Session, edits: &[Edit]) -> Result<Prediction, Exit> {
        let mut prediction = Prediction::default();
        for edit in edits {
            let keys = match edit {
                Edit::Put { key, .. }
                | Edit::Directory {
                    key,
                    expires: false,
                } => Keys::One(key.clone()),
                Edit::Directory { key, expires: true } => Keys::Tree(key.clone()),
                Edit::Remove(keys) => keys.clone(),
            };
            let stored = Box::pin(keys.read(&session.client, self.api)).await?;
            prediction.add_paths(keys, &stored);
            prediction.add_edit(edit, stored);
        }

        // A transaction may remove a key that it has added.
        (prediction.diffs).retain(|_, diff| diff.before.is_some() || diff.after.is_some());
        Ok(prediction)
    }

    /// Adds what only the cluster knows about the keys that get values: whether they are marked, and which files own them.
    async fn ask_cluster(
        &self,
        session: &Session,
        edits: &[Edit],
        wanted: &WantedKeys,
        plan: &mut PlannedChange,
    ) -> Result<(), Exit> {
        let is_put = |diff: &KeyDiff| {
            let mut edits = edits.iter();
            edits.any(|edit| matches!(edit, Edit::Put { key, .. } if *key == diff.key.0))
        };

        for diff in &mut plan.keys {
            let before = diff.before.as_deref().unwrap_or_default();
            plan.is_secret |= is_secret(&diff.key, before, false);
            let Some(value) = &diff.after else {
                continue;
            };
            if !is_put(diff) {
                // The value only gets the TTL of its directory. Hide it, instead of asking about each key.
                plan.is_secret = true;
                continue;
            }

            let single = WantedKeys {
                api: self.api,
                keys: vec![(diff.key.to_text().into_owned(), value.clone())],
                ..WantedKeys::default()
            };
            let is_like_apply = wanted.single_key().is_some() && !diff.is_temporary;
            match session.client.diff_keys(&single).await {
                Ok(mut found) => {
                    plan.is_secret |= found.is_secret;
                    diff.other_file = found.keys.pop().and_then(|found| found.other_file);
                }
                // The request may be valid although an apply is not, as for a key in a directory with a TTL.
                Err(HistoryError::Refused(ChangeRefusal::InvalidKey { .. })) if !is_like_apply => {
                    plan.is_secret = true;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

impl Prediction {
    fn add_paths(&mut self, keys: Keys, stored: &[StoredKey]) {
        match keys {
            Keys::One(key) | Keys::Tree(key) => self.paths.push(key),
            Keys::Range { start, .. } if stored.is_empty() => {
                let length = start.strip_suffix(b"/").map_or(start.len(), <[u8]>::len);
                self.paths.push(start.slice(..length));
            }
            Keys::Range { .. } | Keys::Leased(_) => {
                self.paths
                    .extend(stored.iter().map(|found| found.key.clone()));
            }
        }
    }

    /// Applies `edit`, whose keys are `stored` now.
    fn add_edit(&mut self, edit: &Edit, stored: Vec<StoredKey>) {
        for found in stored {
            let diff = self.diffs.entry(found.key.clone());
            let diff = diff.or_insert_with(|| KeyDiff {
                key: ByteString(found.key),
                before: Some(ByteString(found.value.clone())),
                after: Some(ByteString(found.value)),
                was_temporary: found.expires,
                is_temporary: found.expires,
                ..KeyDiff::default()
            });
            match edit {
                Edit::Remove(_) => (diff.after, diff.is_temporary) = (None, false),
                Edit::Directory { expires, .. } => diff.is_temporary |= expires,
                Edit::Put { .. } => {}
            }
        }

        if let Edit::Put {
            key,
            value,
            expires,
        } = edit
        {
            let diff = self.diffs.entry(key.clone()).or_default();
            diff.key = ByteString(key.clone());
            if let Some(value) = value {
                diff.after = Some(ByteString(value.clone()));
            }
            diff.is_temporary = expires.unwrap_or(diff.is_temporary);
        }
    }
}
