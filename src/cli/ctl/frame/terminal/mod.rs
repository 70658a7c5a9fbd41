//! Terminal input and output.

pub(crate) mod diff;
pub(crate) mod error;
pub(crate) mod live;
pub(crate) mod log;
pub(crate) mod output;
pub(crate) mod password;
pub(crate) mod progress;
pub(crate) mod question;
pub(crate) mod repeats;
pub(crate) mod table;
pub(crate) mod unreachable;
