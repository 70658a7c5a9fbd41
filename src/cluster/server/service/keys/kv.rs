//! Serves v2 reads, writes and transactions, after checking the caller's permissions.

use oxetcd_base::access::{Author, Principal};
use oxetcd_replication::consensus::{Position, V2Written};
use oxetcd_store::{Code, Command, Error, FoundNode, Outcome, Path, codec, reserved};

use super::rights::{self, Scope};
use crate::service::{Clock, Service, ServiceError};

/// The maximum number of attempts to commit one write. The store refuses an attempt in two cases
/// that a retry can fix:
///
/// - The access rules changed while the write was in flight, so it must be authorized again.
/// - The audit log began to track the key meanwhile, so the write must now name its author.
const ATTEMPTS_MAX: u32 = 5;

/// The result of an operation, with the store index, Raft position and cluster clock needed to build the response.
pub(crate) struct Response<T> {
    pub(crate) value: T,
    pub(crate) position: Position,
    pub(crate) clock: Clock,
}

/// The author of a write, who is named only if the history may record that write.
#[derive(Clone, Copy)]
pub(crate) struct WriteAuthor<'a> {
    pub(crate) describe: &'a (dyn Fn() -> Author + Sync),
    /// Whether the write is recorded even if none of its keys is tracked or watched.
    pub(crate) asks_for_change: bool,
}

impl Service {
    /// Reads a node from this member's applied state. A directory listing omits the keys that the
    /// caller may not read.
    #[inline]
    pub(crate) fn read(
        &self,
        caller: &Principal,
        path: &Path,
        scope: Scope,
    ) -> Result<Response<FoundNode>, ServiceError> {
        let applied = self.applied();
        let store = &applied.store;
        if !rights::may_read(store, caller, path, scope) {
            return Err(ServiceError::Denied);
        }

        Ok(Response {
            value: store
                .get(path)?
                .visible_to(store.subject(caller), store.access()),
            position: applied.position(),
            clock: Clock::read(&applied),
        })
    }

    /// Commits a write or a transaction, and redacts the parts of the result that `caller` is not
    /// allowed to read.
    pub(crate) async fn write(
        &self,
        caller: &Principal,
        command: &Command,
        scope: Scope,
        idempotency_key: Option<&[u8]>,
        author: WriteAuthor<'_>,
    ) -> Result<Response<Outcome>, ServiceError> {
        let mut attempt = 1;
        let mut outdated: Option<(u64, Error)> = None;

        loop {
            let (permit, is_tracked) = {
                let store = &self.applied().store;
                let permit = rights::authorize_write(store, caller, command, scope);
                (permit, store.is_tracked_command(command))
            };
            let Some((check, redaction)) = permit else {
                let rules = self.applied().store.access_hash();
                // If the access rules have changed since the previous attempt, return
                // `RulesChanged` instead of `Denied`. The client then resends the request, and its
                // credentials get checked. That check could have been skipped while the old rules
                // allowed anonymous writes.
                let outdated = outdated.filter(|(earlier, _)| *earlier != rules);
                return Err(outdated.map_or(ServiceError::Denied, |(_, error)| error.into()));
            };

            if let Some(path) = reserved::member_record_path(command) {
                return Err(self.applied().store.error(Code::Reserved, path).into());
            }

            let mut encoded = codec::encode_checked(check, idempotency_key, command);
            if is_tracked || author.asks_for_change {
                encoded = codec::encode_authored(&(author.describe)(), &encoded);
            }
            let V2Written {
                result,
                position,
                is_duplicate,
            } = self.handle.write_encoded(encoded).await?;

            let may_read =
                |path: &Path| rights::may_read(&self.applied().store, caller, path, Scope::Key);
            match redaction.redact(result, may_read) {
                Ok(value) => {
                    return Ok(Response {
                        value,
                        position,
                        clock: self.clock(),
                    });
                }
                // Retry, because the store changed between authorizing the write and applying it.
                // For example, the access rules changed, or the audit log began to track the key,
                // so the write must now name its author.
                Err(error) if error.code == Code::RulesChanged && attempt < ATTEMPTS_MAX => {
                    attempt += 1;
                    outdated = Some((check.rules, error));
                }
                Err(error) if is_duplicate => return Err(ServiceError::Duplicate(error)),
                Err(error) => return Err(error.into()),
            }
        }
    }
}
