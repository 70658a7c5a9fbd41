//! Applies unconditional v2 writes (a plain `PUT`).

use std::time::Duration;

use super::super::{Action, Content, Error, Event, Path, Store};
use super::create::Existing;
use crate::state::counters::Counter;

impl Store {
    /// Creates a key or directory at `path`. Replaces an existing key there, but not an existing
    /// directory.
    pub(super) fn set(
        &mut self,
        path: &Path,
        content: &Content,
        ttl: Option<Duration>,
    ) -> Result<Event, Error> {
        let result = self.put_new(Action::Set, path, content, ttl, Existing::Replace);
        self.counters
            .count_result(&result, Counter::SetsSuccess, Counter::SetsFail);
        result
    }
}
