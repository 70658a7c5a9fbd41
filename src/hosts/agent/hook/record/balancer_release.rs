//! Saves the release of a balancer's last good files in `NAME.inputs`. That file includes secrets, so it is private.
//!
//! The digest of the file's content also identifies a balancer's version in a rollout, because the rendered files
//! change with every instance.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;
use oxetcd_base::util::digest::digest;
use oxetcd_hookfile::schema::file::KeySource;
use oxetcd_rollout::host::release::InputDigests;
use oxetcd_system::host::atomic_file;
use oxetcd_template::host::HostFacts;
use oxetcd_template::watched::tree::Tree;
use oxetcd_template::watched::v3::Warnings;

use super::release::Release;
use crate::hook::output::WriteError;
use crate::hook::plan::state::StatePlan;
use crate::saved_file;

/// The version of the `NAME.inputs` file format.
const FORMAT: u32 = 1;

const KIND: &str = "inputs";

#[derive(Serialize, Deserialize)]
struct StoredInputs {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    hook: KeySource,
    host: Option<String>,
    address: Option<String>,
    /// The values as text. Only templates are rendered again, so binary values need not be exact.
    keys: BTreeMap<String, String>,
}

/// Returns the digest of the saved form of `release`, or `None` if it is not a balancer's.
pub(crate) fn to_digest(release: &Release) -> Option<String> {
    Some(digest([encode(release)?.as_slice()]))
}

/// Reads the saved release, provided that it has the `expected` digest.
pub(crate) fn load(plan: &StatePlan, expected: &str) -> Option<Release> {
    let json = fs::read(plan.find_saved_keys(KIND)).ok()?;
    if digest([json.as_slice()]) != expected {
        return None;
    }
    decode(&json)
}

/// Saves `release` durably if it is a balancer's, and otherwise removes the saved one.
pub(crate) fn save(plan: &StatePlan, release: Option<&Release>) -> Result<(), WriteError> {
    let save = || {
        let path = plan.place_saved_keys(KIND)?;
        match release.and_then(encode) {
            Some(json) if fs::read(&path).is_ok_and(|found| found == json) => Ok(()),
            Some(json) => atomic_file::write(&path, &json, atomic_file::PRIVATE).map(drop),
            None => atomic_file::remove_if_exists(&path),
        }
    };
    save().map_err(|error| WriteError::new(&plan.find_saved_keys(KIND), error))
}

fn encode(release: &Release) -> Option<Vec<u8>> {
    if !release.lists_instances() {
        return None;
    }

    let keys = release.keys.list_keys().into_iter().filter_map(|key| {
        let value = release.keys.find(key)?.value.as_deref()?;
        Some((key.to_owned(), value.to_owned()))
    });
    let stored = StoredInputs {
        format: FORMAT,
        hook: release.hook.source.clone()?,
        host: release.host.name.clone(),
        address: release.host.address.clone(),
        keys: keys.collect(),
    };
    serde_json::to_vec(&stored).ok()
}

fn decode(json: &[u8]) -> Option<Release> {
    let stored: StoredInputs = serde_json::from_slice(json).ok()?;

    let mut keys = Tree::empty("/sites", Api::V2, 0);
    for (key, value) in &stored.keys {
        keys.assume(key, Some(value.as_bytes()), &mut Warnings::default());
    }
    Some(Release {
        digests: InputDigests::default(),
        hook: Arc::new(stored.hook.parse().ok()?),
        keys: Arc::new(keys),
        templates: BTreeMap::new(),
        host: HostFacts {
            name: stored.host,
            address: stored.address,
            failure: String::new(),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_later_one_is_not() {
        let stored = r#"{"format":1,"hook":{"api":"v2","key":"/sites/p/hooks/edge","target":"h4",
            "text":"{key: /sites/p/services/edge, site: {name: p, backends: [shop]}, files: [], prune: true}"},
            "host":"h4","address":"10.0.0.4","keys":{"/sites/p/secrets/edge/token":"abc"}}"#;
        let release = decode(stored.as_bytes()).expect("a release");

        assert_eq!(release.hook.backends(), ["shop"]);
        assert_eq!(release.host.address.as_deref(), Some("10.0.0.4"));
        let secret = release
            .keys
            .find("/sites/p/secrets/edge/token")
            .expect("the secret");
        assert_eq!(secret.value.as_deref(), Some("abc"));

        assert!(decode(stored.replace(":1,", ":2,").as_bytes()).is_none());
    }
}
