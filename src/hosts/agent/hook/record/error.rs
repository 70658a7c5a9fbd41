//! The reasons why the state file of a hook cannot be used.

use std::io;
use std::path::PathBuf;

use oxetcd_template::watched::subject::Subject;

#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error("cannot open {0}: {1}")]
    Lock(PathBuf, io::Error),
    #[error("{0} is in use by another process")]
    InUse(PathBuf),
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, io::Error),
    /// The header line is missing or names an unsupported format.
    #[error(
        "{0}: not a state file of exec-watch, or of another version; remove it to start from the current state"
    )]
    Format(PathBuf),
    /// The state file of a state hook has an unknown format, presumably from a later release.
    #[error(
        "{0} was written by a later release; upgrade, or remove it to start from the present files"
    )]
    Later(PathBuf),
    /// A line of the state file cannot be parsed. Holds the file's path, the 1-based line number
    /// and the parse error.
    #[error("{0}: line {1} is damaged ({2}); remove it to start from the current state")]
    Damaged(PathBuf, usize, serde_json::Error),
    /// The state file belongs to a watch of different keys. Holds its path, the keys that it
    /// records, and the keys now watched.
    #[error("{0} is the state of a watch of {1}, not of {2}; remove it, or use another file")]
    OtherSubject(PathBuf, Subject, Subject),
    /// A write of the state file failed when the hook started or stopped.
    #[error("cannot save the state: {0}")]
    Write(io::Error),
}
