//! The errors of a keys file. Messages may include key names but never values, because the messages end up in CI logs.

use std::io;

use oxetcd_base::yaml::report::Position;
use oxetcd_fleet::history::{APPLY_BYTES_MAX, APPLY_KEYS_MAX};

use super::include::IncludeError;

#[derive(Debug, thiserror::Error)]
#[error("{problem}")]
pub struct KeysFileError {
    /// The line number, or `None` if the error concerns the whole file.
    pub line: Option<usize>,
    problem: KeysProblem,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum KeysProblem {
    #[error("{0}")]
    Unreadable(io::Error),
    #[error("{0}")]
    Syntax(String),
    #[error("expected `keys:` with at least one prefix below it, such as `/config/app:`")]
    NoPrefixes,
    #[error("this is the JSON of etcdctl export; use etcdctl import, or export with --format keys")]
    Dump,
    #[error(
        "unknown field {name}: expected api, keys, secret, allow, or x-NAME for anchors{advice}"
    )]
    UnknownField { name: String, advice: String },
    #[error("api must be v2 or v3")]
    UnknownApi,
    #[error("secret must be true or false; it applies to all values of the file")]
    InvalidSecret,
    #[error(
        "allow takes a list of ignored-file, moved-submodule, unconfigured-filter and diverged-branch"
    )]
    InvalidAllow,
    #[error("the root cannot be a prefix; name the directories that this file owns")]
    Root,
    #[error(
        "the prefix {0} must begin with /; if it is the name of a key, indent it below its prefix"
    )]
    RelativePrefix(String),
    #[error("the prefix {inner} overlaps {outer} of line {line}; put their keys below one prefix")]
    Overlap {
        inner: String,
        outer: String,
        line: usize,
    },
    #[error(
        "the prefix {0} needs a mapping of names to values; to remove all its keys, write {{}}"
    )]
    NotMapping(String),
    #[error("duplicate name {name}, first in line {line}")]
    Duplicate { name: String, line: usize },
    #[error("{parent} has a value in line {line}, so in v2 it cannot be the directory of {key}")]
    BelowValue {
        key: String,
        parent: String,
        line: usize,
    },
    #[error(
        "{0:?} is not a valid key: a name between slashes cannot be empty, . or .., or contain NUL"
    )]
    InvalidKey(String),
    #[error("a name must be text; put null, or a value such as {{{{ x }}}}, in quotes")]
    NameNotText,
    #[error(
        "the name {0:?} has an invisible character, such as a no-break space; remove it, or put the name in quotes"
    )]
    InvisibleInName(String),
    #[error("<< needs a mapping or a list of mappings, such as *defaults")]
    InvalidMerge,
    #[error(
        "{0} has a null; write \"\" for an empty value, put null or a text that begins with # or & in quotes, or remove it"
    )]
    Null(String),
    #[error("{0} has a tag other than !file and !dir; put a value that begins with ! in quotes")]
    UnknownTag(String),
    #[error("the value of {0} does not match its tag")]
    TagMismatch(String),
    #[error("{0} is a list, and JSON cannot hold bytes that are not UTF-8")]
    BinaryInList(String),
    #[error("{0} needs a path")]
    NoPath(&'static str),
    #[error("{0} is a list, which cannot hold a !dir")]
    DirectoryInList(String),
    #[error("!dir {0}: {1}")]
    IncludeDirectory(String, IncludeError),
    #[error("!file {0}: {1}")]
    Include(String, IncludeError),
    #[error("more than the limit of {APPLY_KEYS_MAX} keys; split the file by prefix")]
    TooManyKeys,
    #[error("the keys and values exceed the limit of {} MiB; split the file by prefix", APPLY_BYTES_MAX >> 20)]
    TooManyBytes,
}

impl KeysProblem {
    pub(super) fn at(self, position: Position) -> KeysFileError {
        KeysFileError {
            line: (position.line > 0).then_some(position.line),
            problem: self,
        }
    }
}
