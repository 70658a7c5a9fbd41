//! The file `NAME.removal`, which lets a host finish a hook's removal without the hook's key or file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use oxetcd_base::util::user_file;
use oxetcd_hookfile::schema::directory::check_private_file;
use oxetcd_hookfile::schema::file::{Hook, KeySource, parse};

use crate::hook::record::undo::Undo;
use crate::saved_file;

const FORMAT: u32 = 1;
const EXTENSION: &str = ".removal";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Note {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    /// The directory of hooks. Processes with different directories may share a state directory.
    pub(super) directory: PathBuf,
    pub(super) definition: Definition,
    /// The index at which the hook's key was found missing, or 0 if no change of keys removed it.
    pub(super) index: u64,
    pub(super) state: State,
    /// The reason why a program may still use the files that the retirement has removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) missed_reload: Option<String>,
    /// The site of a retired service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) site: Option<String>,
    /// The unit that still ran when a site's service was retired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) running_unit: Option<String>,
    /// Whether the service is known to have found that unit stopped and disabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_started_unit: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Definition {
    File(String),
    Key(KeySource),
    /// The text is not needed, or not any more.
    Omitted,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum State {
    /// The hook has `prune`, and its file existed when this host last looked.
    Defined,
    /// The key that was written at the index `modified` is gone. The history tells why.
    Missing { modified: u64 },
    /// The removal was deliberate. `units` is set before the first step that changes the host.
    Retiring {
        undone_since: Option<u64>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_undo_manual: bool,
        units: Option<Vec<String>>,
    },
    /// The remaining files stay. The note exists only to warn of them, or of a missed reload.
    Ended,
}

impl State {
    pub(super) fn retiring(undo: Option<Undo>) -> Self {
        Self::retiring_units(undo, None)
    }

    pub(super) fn retiring_units(undo: Option<Undo>, units: Option<Vec<String>>) -> Self {
        Self::Retiring {
            undone_since: undo.map(|undo| undo.since),
            is_undo_manual: undo.is_some_and(|undo| !undo.is_automatic),
            units,
        }
    }
}

impl Note {
    pub(super) fn new(directory: &Path, definition: Definition, state: State) -> Self {
        Self {
            format: FORMAT,
            directory: directory.to_owned(),
            definition,
            index: 0,
            state,
            missed_reload: None,
            site: None,
            running_unit: None,
            has_started_unit: false,
        }
    }

    /// Reads a note, unless another user could have written its commands.
    pub(super) fn read(state: &Path, name: &str) -> Option<Self> {
        let path = to_path(state, name);
        let note = saved_file::peek(&path)?;
        check_private_file(&path).ok()?;
        Some(note)
    }

    pub(super) fn read_all(state: &Path) -> BTreeMap<String, Self> {
        let entries = fs::read_dir(state).into_iter().flatten().flatten();
        let notes = entries.filter_map(|entry| {
            let file = entry.file_name();
            let name = file.to_str()?.strip_suffix(EXTENSION)?;
            Some((name.to_owned(), Self::read(state, name)?))
        });
        notes.collect()
    }

    pub(super) fn save(&self, state: &Path, name: &str) -> io::Result<()> {
        if Self::read(state, name).as_ref() == Some(self) {
            return Ok(());
        }
        saved_file::write(&to_path(state, name), self)
    }

    pub(super) fn parse_hook(&self) -> Option<Hook> {
        match &self.definition {
            // A stored text may still have the byte order mark of its file.
            Definition::File(text) => parse(&user_file::decode(text).ok()?).ok(),
            Definition::Key(source) => source.parse().ok(),
            Definition::Omitted => None,
        }
    }
}

pub(super) fn to_path(state: &Path, name: &str) -> PathBuf {
    state.join(format!("{name}{EXTENSION}"))
}

/// Returns the path of the state file of the hook `name`.
pub(super) fn to_record_path(state: &Path, name: &str) -> PathBuf {
    state.join(format!("{name}.rendered"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_written_as_it_is_read() {
        for line in include_str!("../../../../../../tests/data/hook-state/format-1.removal").lines()
        {
            let note: Note = serde_json::from_str(line).expect("a note");
            assert_eq!(note.parse_hook().is_none(), note.state == State::Ended);
            assert_eq!(serde_json::to_string(&note).expect("JSON"), line);
        }
    }
}
