//! Saves the values of the expiring keys in `NAME.facts`, before files with those values are installed.
//!
//! After a restart, a rollback then needs no cluster to keep them, and a key that has been made
//! permanent keeps its last expiring value.

use std::collections::BTreeMap;
use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use oxetcd_rollout::host::release::{Facts, KeyState, KnownFacts};
use oxetcd_template::watched::tree::Tree;

use super::migrate;
use super::state_file::RenderRecord;
use crate::hook::plan::state::StatePlan;
use crate::saved_file;

/// The version of the `NAME.facts` file format.
const FORMAT: u32 = 1;

pub(super) const KIND: &str = "facts";

#[derive(Serialize, Deserialize)]
struct SavedFacts {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    /// The values in base64. They are empty in the copy on disk of a hook with a file on a tmpfs.
    keys: BTreeMap<String, String>,
}

/// Takes the facts in `present` into `known`.
pub(crate) fn follow(known: &mut KnownFacts, present: &Tree) {
    known.follow(Facts(present.list_facts()), |key| {
        match present.find(key).and_then(|node| node.bytes()) {
            Some(value) => KeyState::Permanent(value),
            None if present.watched(key).is_ok() && !present.is_unreadable(key) => KeyState::Absent,
            None => KeyState::Unwatched,
        }
    });
}

/// Reads the facts of the files in place.
pub(crate) fn load(plan: &StatePlan, record: &RenderRecord) -> KnownFacts {
    if record.facts.is_empty() {
        let earlier = migrate::read_facts_of_release(plan, record).and_then(decode);
        return earlier.map(KnownFacts::from_saved).unwrap_or_default();
    }

    let saved = saved_file::peek::<SavedFacts>(&plan.find_saved_keys(KIND));
    let facts = saved
        .and_then(|saved| decode(saved.keys))
        .unwrap_or_default();
    if facts.to_digest() == record.facts {
        KnownFacts::from_saved(facts)
    } else {
        KnownFacts::from_keys(facts.0.into_keys().collect())
    }
}

pub(crate) fn save(plan: &StatePlan, facts: &Facts) -> io::Result<()> {
    let keys = facts.0.iter();
    let mut saved = SavedFacts {
        format: FORMAT,
        keys: keys
            .map(|(key, value)| (key.to_string(), STANDARD.encode(value)))
            .collect(),
    };
    saved_file::write(&plan.place_saved_keys(KIND)?, &saved)?;

    // A reboot loses the values on a tmpfs. The keys still tell which permanent ones were facts.
    if plan.has_volatile_files() {
        saved.keys.values_mut().for_each(String::clear);
        saved_file::write(&plan.state.with_extension(KIND), &saved)?;
    }
    Ok(())
}

fn decode(encoded: BTreeMap<String, String>) -> Option<Facts> {
    let mut facts = Facts::default();
    for (key, value) in encoded {
        let value = STANDARD.decode(value).ok()?;
        facts.0.insert(key.into(), value.into());
    }
    Some(facts)
}
