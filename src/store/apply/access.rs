//! Users and roles.

use std::sync::Arc;

use super::super::{Action, Code, Error, Event, Store};
use crate::access::Change;

impl Store {
    /// Change users and roles. The event is only the response: watchers and history do not show it, and the index stays.
    pub(super) fn change_access(&mut self, change: &Change) -> Result<Event, Error> {
        let changed = Arc::make_mut(&mut self.access).apply_at(self.version, change);
        // The member that received the request has checked it; it is refused here if another change came first.
        let created = changed.map_err(|refusal| Error {
            code: Code::TestFailed,
            cause: refusal.to_string(),
            index: self.index,
        })?;
        if let Change::RemoveRole(role) = change {
            self.v3.remove_role(role);
        }
        self.update_access_hash();
        Ok(self.answer_without_change(if created {
            Action::Create
        } else {
            Action::Update
        }))
    }
}
