//! The errors of commands and reads, with the codes of the v2 API.

use super::Path;

/// An error of the v2 API. The `http` module maps it to an HTTP status code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} ({cause}) [{}, index {index}]", .code.message(), .code.number())]
pub struct Error {
    /// The kind of error, which determines the `errorCode` and `message` of the response.
    pub code: Code,
    /// The `cause` field of the response, which is usually the affected key.
    pub cause: String,
    /// The store's index when the error occurred, sent as `X-Etcd-Index` and in the response body.
    pub index: u64,
}

impl Error {
    pub(super) fn at(code: Code, path: &Path, index: u64) -> Self {
        Self {
            code,
            cause: path.text().to_owned(),
            index,
        }
    }
}

/// The error codes of the v2 API. Each discriminant is the `errorCode` field of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum Code {
    /// The key to read, update or delete does not exist, for example because it has expired.
    KeyNotFound = 100,
    /// The key does not match the request's `prevValue` or `prevIndex`. Also used when an
    /// administrative command, such as a change of roles, conflicts with the current state.
    TestFailed = 101,
    /// The request needs a key that holds a value (a "file" in etcd's terms), but the key is a
    /// directory.
    NotFile = 102,
    /// The request needs a directory, but the key holds a value.
    NotDirectory = 104,
    /// A key cannot be created because it already exists, for example with `prevExist=false`.
    NodeExists = 105,
    /// Clients may not write the key, because the cluster manages it. An example is
    /// `/_etcd/machines`.
    Reserved = 106,
    /// The request tried to write or delete the root directory, `/`.
    RootReadOnly = 107,
    /// A directory that has children cannot be deleted without `recursive=true`.
    DirectoryNotEmpty = 108,
    /// The request lacks credentials that permit it, or has a wrong password. The HTTP status is
    /// 401.
    Unauthorized = 110,
    /// The request is forbidden regardless of the caller's permissions, such as a write through a
    /// read-only proxy.
    Forbidden = 111,
    /// A conditional request with an empty `prevValue`.
    PrevValueRequired = 201,
    /// A TTL that is not a whole number of seconds from 0 to 9223372036.
    TtlNotANumber = 202,
    /// A `prevIndex` or `waitIndex` that is not an unsigned 64-bit integer.
    IndexNotANumber = 203,
    /// An update that has neither a value nor a TTL.
    ValueOrTtlRequired = 204,
    /// An invalid parameter, such as a malformed boolean flag, or an `Idempotency-Key` that was
    /// used for a different request.
    InvalidField = 209,
    /// The request's form-encoded parameters or its key cannot be parsed.
    InvalidForm = 210,
    /// The request has `refresh=true` and also a value. A refresh may change only the TTL.
    ValueOnRefresh = 211,
    /// The request has `refresh=true`, but no new TTL to give the key.
    TtlRequiredOnRefresh = 212,
    /// The cluster could not process the request: there is no leader, or too many requests are pending.
    RaftInternal = 300,
    /// The request needs a leader, but this host knows of none. Sent with HTTP status 503.
    LeaderElection = 301,
    /// The write was refused because an alarm is active, for example for a full disk or an exceeded
    /// quota.
    Alarm = 302,
    /// The access rules changed after the request was authorized and before it was applied.
    RulesChanged = 303,
    /// A watch asked to start at an index whose events are no longer kept.
    EventIndexCleared = 401,
}

impl Code {
    const ALL: [Self; 23] = [
        Self::KeyNotFound,
        Self::TestFailed,
        Self::NotFile,
        Self::NotDirectory,
        Self::NodeExists,
        Self::Reserved,
        Self::RootReadOnly,
        Self::DirectoryNotEmpty,
        Self::Unauthorized,
        Self::Forbidden,
        Self::PrevValueRequired,
        Self::TtlNotANumber,
        Self::IndexNotANumber,
        Self::ValueOrTtlRequired,
        Self::InvalidField,
        Self::InvalidForm,
        Self::ValueOnRefresh,
        Self::TtlRequiredOnRefresh,
        Self::RaftInternal,
        Self::LeaderElection,
        Self::EventIndexCleared,
        Self::Alarm,
        Self::RulesChanged,
    ];

    pub(super) fn from_number(number: u64) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|code| u64::from(code.number()) == number)
    }

    /// Returns the number that a v2 error response carries in its `errorCode` field.
    pub fn number(self) -> u16 {
        self as u16
    }

    /// Returns the text that a v2 error response carries in its `message` field.
    pub fn message(self) -> &'static str {
        match self {
            Self::KeyNotFound => "Key not found",
            Self::TestFailed => "Compare failed",
            Self::NotFile => "Not a file",
            Self::NotDirectory => "Not a directory",
            Self::NodeExists => "Key already exists",
            Self::Reserved => "The prefix of given key is a keyword in etcd",
            Self::RootReadOnly => "Root is read only",
            Self::DirectoryNotEmpty => "Directory not empty",
            Self::Unauthorized => "The request requires user authentication",
            Self::Forbidden => "The request is not allowed",
            Self::PrevValueRequired => "PrevValue is Required in POST form",
            Self::TtlNotANumber => "The given TTL in POST form is not a number",
            Self::IndexNotANumber => "The given index in POST form is not a number",
            Self::ValueOrTtlRequired => "Value or TTL is required in POST form",
            Self::InvalidField => "Invalid field",
            Self::InvalidForm => "Invalid POST form",
            Self::ValueOnRefresh => "Value provided on refresh",
            Self::TtlRequiredOnRefresh => "A TTL must be provided on refresh",
            Self::RaftInternal => "Raft Internal Error",
            Self::LeaderElection => "During Leader Election",
            Self::Alarm => "Writes are stopped by an alarm",
            Self::RulesChanged => "Access control was changed",
            Self::EventIndexCleared => "The event in requested index is outdated and cleared",
        }
    }
}
