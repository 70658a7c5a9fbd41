//! Terminal input and output.

pub(super) mod diff;
pub(super) mod live;
pub(super) mod output;
pub(super) mod password;
pub(super) mod progress;
pub(super) mod repeats;
pub(super) mod table;
pub(super) mod unreachable;
