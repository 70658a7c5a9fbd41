//! The reboot lock at a member: its holders in all of locksmith's groups, and the removal of a holder.

use super::record_error::RecordError;
use super::{Scope, Service, ServiceError};
use crate::access::Principal;
use crate::consensus::authorship::find_author_or_member;
use crate::fleet::report::view::{RebootHolder, View};
use crate::fleet::rollout::semaphore::{DIRECTORY, Note, Semaphore};
use crate::store::transaction::{Comparison, Operation, Test};
use crate::store::{Command, Content, NodeView, Outcome, Path, Store, Transaction};

/// The number of times that a lock is written while others change it too.
const ATTEMPTS_MAX: usize = 20;

/// The lock of one group, at one moment.
struct Lock {
    node: NodeView,
    semaphore: Semaphore,
    holders: Vec<RebootHolder>,
}

impl Service {
    /// Lists the holders as this member has applied them, with the names that `view` has for those of locksmith.
    pub(crate) fn list_reboot_holders(&self, view: &View) -> Vec<RebootHolder> {
        let store = self.applied().store.clone();
        let holders = read_locks(&store).flat_map(|lock| lock.holders);
        let named = holders.map(|holder| RebootHolder {
            host: view.name_holder(&holder).map(str::to_owned),
            ..holder
        });
        named.collect()
    }

    /// Removes the holders that `is_meant` selects. Returns whether there were any.
    pub(super) async fn free_reboot_lock(
        &self,
        is_meant: impl Fn(&RebootHolder) -> bool,
    ) -> Result<bool, RecordError> {
        let (mut was_held, mut conflicts) = (false, 0);
        while conflicts < ATTEMPTS_MAX {
            let store = self.applied().store.clone();
            let Some(release) = read_locks(&store).find_map(|lock| lock.into_release(&is_meant))
            else {
                return Ok(was_held);
            };
            was_held = true;
            match self
                .write(
                    &Principal::Root,
                    &release,
                    Scope::Key,
                    None,
                    &find_author_or_member,
                )
                .await
            {
                Ok(written) => {
                    let is_done =
                        matches!(written.value, Outcome::Transaction(result) if result.succeeded);
                    conflicts += usize::from(!is_done);
                }
                Err(ServiceError::Unavailable(refused)) => return Err(refused.into()),
                Err(error) => return Err(RecordError::RebootLock(error.to_string())),
            }
        }
        Err(RecordError::RebootLock(
            "other hosts keep changing it".to_owned(),
        ))
    }
}

impl Lock {
    /// Reads a lock. Nobody holds one whose value is not valid, and `etcdctl reboot` reports that.
    fn read(store: &Store, group: Option<String>) -> Option<Self> {
        let branch = group
            .as_ref()
            .map_or_else(String::new, |name| format!("/groups/{name}"));
        let node = read_node(store, &format!("{DIRECTORY}{branch}/semaphore"))?;
        let semaphore = Semaphore::parse(node.value.as_deref()?)?;
        let holders = semaphore.holders().iter().map(|id| {
            let note = read_node(store, &Note::key(id)).and_then(|node| Note::parse(&node.value?));
            RebootHolder {
                machine_id: id.clone(),
                is_worker: note.as_ref().is_some_and(|note| note.worker),
                host: note.map(|note| note.name),
                group: group.clone(),
            }
        });
        Some(Self {
            holders: holders.collect(),
            node,
            semaphore,
        })
    }

    /// Returns the transaction that removes the first selected holder, unless the lock has changed.
    fn into_release(mut self, is_meant: impl Fn(&RebootHolder) -> bool) -> Option<Command> {
        let holder = self.holders.into_iter().find(is_meant)?;
        self.semaphore.remove(&holder.machine_id);
        let mut then = vec![Operation::Set {
            path: self.node.path.clone(),
            content: Content::Value(self.semaphore.to_json().into()),
            ttl: None,
        }];
        // Any writer of the lock chooses an id, which must not lead to another key.
        let note = Path::parse(&Note::key(&holder.machine_id)).ok();
        let note = note.filter(|path| path.name() == holder.machine_id);
        if let (Some(path), Some(_), None) = (note, holder.host, holder.group) {
            then.push(Operation::Delete {
                path,
                directory: false,
                recursive: false,
            });
        }
        Some(Command::Transaction(Transaction {
            compare: vec![Comparison {
                path: self.node.path,
                test: Test::Index(self.node.modified),
            }],
            then,
            otherwise: Vec::new(),
        }))
    }
}

pub(super) fn holds_reboot_lock(store: &Store, host: &str) -> bool {
    let mut holders = read_locks(store).flat_map(|lock| lock.holders);
    holders.any(|holder| holder.host.as_deref() == Some(host))
}

/// Reads all locks. That of the default group is last, since a holder's note is removed with it.
fn read_locks(store: &Store) -> impl Iterator<Item = Lock> {
    let directory = store.peek(&format!("{DIRECTORY}/groups"));
    let groups = directory.map(|found| found.with_hidden(true).listing(false, store.clock()).nodes);
    let names = (groups.into_iter().flatten()).map(|group| Some(group.node.path.name().to_owned()));
    names
        .chain([None])
        .filter_map(|group| Lock::read(store, group))
}

fn read_node(store: &Store, key: &str) -> Option<NodeView> {
    Some(store.peek(key)?.view(store.clock()))
}
