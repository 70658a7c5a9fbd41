//! The state file of an event hook, which records the handled changes across restarts.
//!
//! The file has one JSON object per line. It begins with a snapshot, which is written atomically:
//!
//! 1. A header that names the watched key.
//! 2. The cluster ID, and the indices (in v3, the revisions) of the handled changes.
//! 3. The existing keys.
//!
//! Each handled change then appends a line, which is synced before the change leaves the queue. An
//! incomplete last line was never synced and is ignored.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file;
use oxetcd_template::watched::subject::Subject;

use super::ledger::{KeyUpdate, Ledger, Version};
use crate::hook::record::error::StateError;
use crate::hook::record::lock_file::Lock;
use crate::hook::record::state_file::replace_file;

/// The format identifiers in the state file's header, for v2 and v3 watches.
const FORMAT_V2: &str = "etcdctl exec-watch 1";
const FORMAT_V3: &str = "etcdctl exec-watch 2";

/// The prefix of a value's digest in the state file. The digest has its own line,
/// `{"key":"xxh3:..."}`, directly after the line that names the key.
const DIGEST: &str = "xxh3:";

/// The slack in the state file's length limit. The file is compacted when it has more than
/// `SPARE_LINES + 4 * <number of keys>` lines.
const SPARE_LINES: usize = 1000;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Head {
    format: String,
    key: String,
    recursive: bool,
}

/// A line of the state file after the header.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Line {
    /// The index up to which every change is handled.
    #[serde(skip_serializing_if = "Option::is_none")]
    handled: Option<u64>,
    /// The id of the cluster to which the state file's indices belong.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
    /// The indices above `handled` whose changes were handled out of order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    above: Vec<u64>,
    /// The progress within partly handled v3 revisions, since one revision can have several events.
    /// Each item identifies a handled event as (revision, position within that revision).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    places: Vec<(u64, u64)>,
    /// A watched key that the hook knows to exist. `at` is the index of its last change.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<u64>,
    /// A removed key. In v2, the keys below it were removed too.
    #[serde(skip_serializing_if = "Option::is_none")]
    gone: Option<String>,
}

/// The file in which an event hook records the changes that it has handled. The file stays locked
/// until this value is dropped.
pub(crate) struct EventStateFile {
    path: PathBuf,
    _lock: Lock,
    /// The open file, used for appending. `None` before the first call to `replace`, and after a
    /// failed write.
    file: Option<File>,
    lines: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Loaded {
    Missing,
    /// The file is valid, and holds this record of handled changes.
    Ledger(Ledger),
    /// The file was written by a watch with a different key, API or `recursive` setting.
    OtherSubject(Subject),
}

impl EventStateFile {
    /// Locks a state file and reads it if it exists, without writing to it.
    ///
    /// # Errors
    ///
    /// - [`StateError::Lock`]: the lock file cannot be opened.
    /// - [`StateError::InUse`]: another process holds the lock.
    /// - [`StateError::Read`]: the file cannot be read.
    /// - [`StateError::Format`]: the file is not a state file.
    /// - [`StateError::Damaged`]: a complete line is not valid.
    pub(crate) fn open(path: &Path, subject: &Subject) -> Result<(Self, Loaded), StateError> {
        let lock = Lock::take(path)?;
        // Only a device has a limit, because the file grows with the number of keys.
        let loaded = match user_file::read_bytes(path, u64::MAX).and_then(user_file::decode) {
            Ok(text) => parse(path, &text, subject)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Loaded::Missing,
            Err(error) => return Err(StateError::Read(path.to_owned(), error)),
        };

        let state = Self {
            path: path.to_owned(),
            _lock: lock,
            file: None,
            lines: 0,
        };
        Ok((state, loaded))
    }

    /// Returns whether the state file has grown too long or is not open. If so, the caller must
    /// rewrite the file with [`Self::replace`] instead of appending to it.
    pub(crate) fn is_long(&self, ledger: &Ledger) -> bool {
        self.file.is_none() || self.lines > SPARE_LINES + 4 * ledger.known().len()
    }

    /// Atomically replaces the state file's content with `text`. Blocks until the file is synced.
    ///
    /// # Errors
    ///
    /// Fails if the new file cannot be written, synced or renamed, which leaves the old file in
    /// place. Also fails if the directory cannot be synced after the rename.
    pub(crate) fn replace(&mut self, text: &str) -> io::Result<()> {
        self.file = None;
        let file = replace_file(&self.path, text)?;
        self.lines = text.lines().count();
        self.file = Some(file);
        Ok(())
    }

    /// Appends the lines in `text`. Blocks until they are synced.
    ///
    /// # Errors
    ///
    /// The system's error if they cannot be written or synced; the file must then be
    /// [replaced](Self::replace), since it may end with an incomplete line.
    pub(crate) fn append(&mut self, text: &str) -> io::Result<()> {
        let Some(mut file) = self.file.take() else {
            return Err(io::Error::other("the state file was not written yet"));
        };

        file.write_all(text.as_bytes())?;
        file.sync_data()?;
        self.lines += text.lines().count();
        self.file = Some(file);
        Ok(())
    }
}

/// Serializes `ledger` as a complete state file.
pub(crate) fn format_all(subject: &Subject, ledger: &Ledger) -> String {
    let head = Head {
        format: String::from(match subject.api {
            Api::V2 => FORMAT_V2,
            Api::V3 => FORMAT_V3,
        }),
        key: subject.key.clone(),
        recursive: subject.recursive,
    };
    let mut text = format_line(&head);

    let handled = Line {
        handled: Some(ledger.handled()),
        cluster: ledger.cluster().map(str::to_owned),
        above: ledger.above().collect(),
        places: ledger.places().iter().copied().collect(),
        ..Line::default()
    };
    text += &format_line(&handled);

    for (key, version) in ledger.known() {
        let line = Line {
            key: Some(key.clone()),
            at: Some(version.index),
            ..Line::default()
        };
        text += &format_line(&line);
        push_digest(&mut text, *version);
    }
    text
}

/// Returns the lines to append to the state file for a handled change. `ledger` must already
/// include the change.
pub(crate) fn format_change(position: u64, update: &KeyUpdate, ledger: &Ledger) -> String {
    let (key, at, gone) = match update {
        KeyUpdate::Set(key, version) => (Some(key.clone()), Some(version.index), None),
        KeyUpdate::Removed(key) | KeyUpdate::Deleted(key) => (None, None, Some(key.clone())),
    };

    let handled = ledger.handled();
    let line = Line {
        handled: Some(handled),
        above: list_if_above(position, ledger),
        key,
        at,
        gone,
        ..Line::default()
    };

    let mut text = format_line(&line);
    if let KeyUpdate::Set(_, version) = update {
        push_digest(&mut text, *version);
    }
    text
}

/// Formats the state file line for a change that debouncing has replaced with a handled one.
pub(super) fn format_replaced(position: u64, ledger: &Ledger) -> String {
    let line = Line {
        handled: Some(ledger.handled()),
        above: list_if_above(position, ledger),
        ..Line::default()
    };
    format_line(&line)
}

fn list_if_above(position: u64, ledger: &Ledger) -> Vec<u64> {
    Vec::from_iter(ledger.is_above(position).then_some(position))
}

/// Formats the state file line that marks one v3 event as handled. `position` is the event's
/// revision, and `place` is its number within that revision.
pub(crate) fn format_place(position: u64, place: u64) -> String {
    let line = Line {
        places: vec![(position, place)],
        ..Line::default()
    };
    format_line(&line)
}

/// Formats the state file line that records the index up to which all changes are handled.
pub(crate) fn format_handled(ledger: &Ledger) -> String {
    let line = Line {
        handled: Some(ledger.handled()),
        ..Line::default()
    };
    format_line(&line)
}

fn push_digest(text: &mut String, version: Version) {
    if let Some(digest) = version.digest {
        // Store the digest in the `key` field, on a line without an index, because the file's
        // format has no field for it, and its readers reject unknown fields.
        let line = Line {
            key: Some(format!("{DIGEST}{digest:016x}")),
            ..Line::default()
        };
        *text += &format_line(&line);
    }
}

fn format_line(line: &impl Serialize) -> String {
    // Ignore the error case, because strings and numbers always serialize.
    serde_json::to_string(line).unwrap_or_default() + "\n"
}

fn parse(path: &Path, text: &str, subject: &Subject) -> Result<Loaded, StateError> {
    let complete = text.rfind('\n').map_or("", |end| &text[..end]);
    let mut lines = complete.lines().enumerate();
    let head: Head = lines
        .next()
        .and_then(|(_, line)| serde_json::from_str(line).ok())
        .ok_or_else(|| StateError::Format(path.to_owned()))?;

    let found = Subject {
        api: match head.format.as_str() {
            FORMAT_V2 => Api::V2,
            FORMAT_V3 => Api::V3,
            _ => return Err(StateError::Format(path.to_owned())),
        },
        key: head.key,
        recursive: head.recursive,
    };
    if found != *subject {
        return Ok(Loaded::OtherSubject(found));
    }

    let mut handled = 0;
    let mut above = Vec::new();
    let mut cluster = None;
    let mut ledger = Ledger::default();
    let mut previous = None;
    let mut places = Vec::new();
    for (index, line) in lines {
        let line: Line = serde_json::from_str(line)
            .map_err(|error| StateError::Damaged(path.to_owned(), index + 1, error))?;
        handled = line.handled.unwrap_or(handled);
        cluster = line.cluster.or(cluster);
        above.extend(line.above);
        places.extend(line.places);

        let digest = match (&line.key, line.at) {
            (Some(key), None) => key.strip_prefix(DIGEST),
            _ => None,
        };
        let digest = digest.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        if digest.is_none() {
            previous = line.key.zip(line.at);
        }
        if let Some((key, index)) = previous.clone() {
            ledger.apply(&KeyUpdate::Set(key, Version { index, digest }));
        }
        if let Some(key) = line.gone {
            ledger.apply(&KeyUpdate::from_removal(key, subject.api));
        }
    }

    let known = ledger.known().clone();
    let mut ledger = Ledger::new(handled, above, known).in_cluster(cluster);
    for (position, place) in places {
        ledger.add_place(position, place);
    }
    Ok(Loaded::Ledger(ledger))
}
