//! Lists and removes the holders of reboot locks. There can be several locks, because locksmith
//! (CoreOS's reboot manager) keeps one for each group of hosts.

use oxetcd_base::access::Principal;
use oxetcd_fleet::report::view::{FleetView, RebootHolder};
use oxetcd_fleet::rollout::semaphore::{DIRECTORY, Note, Semaphore};
use oxetcd_replication::consensus::authorship::find_author_or_member;
use oxetcd_store::transaction::{Comparison, Operation, Test};
use oxetcd_store::{Command, Content, NodeView, Outcome, Path, Store, Transaction};

use super::record_error::RecordError;
use crate::service::keys::kv::WriteAuthor;
use crate::service::{Scope, Service, ServiceError};

/// The maximum number of failed compare-and-swap attempts when removing holders from the reboot
/// lock.
const ATTEMPTS_MAX: usize = 20;

/// A snapshot of one reboot lock. There can be several, because locksmith (CoreOS's reboot manager)
/// keeps a lock for each group of hosts.
struct Lock {
    node: NodeView,
    semaphore: Semaphore,
    holders: Vec<RebootHolder>,
}

impl Service {
    /// Lists the reboot lock's holders from the local store. If a holder has recorded only its
    /// machine ID, looks up its host name in `view`.
    pub(crate) fn list_reboot_holders(&self, view: &FleetView) -> Vec<RebootHolder> {
        let store = self.applied().store.clone();
        let holders = read_locks(&store).flat_map(|lock| lock.holders);
        let named = holders.map(|holder| RebootHolder {
            host: view.name_holder(&holder).map(str::to_owned),
            ..holder
        });
        named.collect()
    }

    /// Releases the reboot lock for each holder that matches `is_selected`. Returns whether any holder matched.
    pub(super) async fn free_reboot_lock(
        &self,
        is_selected: impl Fn(&RebootHolder) -> bool,
    ) -> Result<bool, RecordError> {
        let mut was_held = false;
        let mut conflicts = 0;

        while conflicts < ATTEMPTS_MAX {
            let store = self.applied().store.clone();
            let Some(release) = read_locks(&store).find_map(|lock| lock.into_release(&is_selected))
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
                    WriteAuthor {
                        describe: &find_author_or_member,
                        asks_for_change: false,
                    },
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
    /// Reads the reboot lock of `group`, or the default lock for `None`. Returns `None` if the lock
    /// is missing or invalid. Reporting an invalid lock is left to `etcdctl reboot`.
    fn read(store: &Store, group: Option<String>) -> Option<Self> {
        let branch = group
            .as_ref()
            .map_or_default(|name| format!("/groups/{name}"));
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

    /// Builds a compare-and-swap transaction that releases the reboot lock for the first holder
    /// that matches `is_selected`. Returns `None` if no holder matches.
    fn into_release(mut self, is_selected: impl Fn(&RebootHolder) -> bool) -> Option<Command> {
        let holder = self.holders.into_iter().find(is_selected)?;
        self.semaphore.remove(&holder.machine_id);
        let mut then = vec![Operation::Set {
            path: self.node.path.clone(),
            content: Content::Value(self.semaphore.to_json().into()),
            ttl: None,
        }];

        // Also delete the holder's `Note`, the key that stores its host name.
        let note = Path::parse(&Note::key(&holder.machine_id)).ok();
        // Ignore a machine ID such as `../x`, which would delete another key. Anyone with write
        // access to the lock can forge an ID.
        let note = note.filter(|path| path.name() == holder.machine_id);
        if let Some(path) = note
            && holder.host.is_some()
            && holder.group.is_none()
        {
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

/// Reads the reboot lock of every group, in the order in which to release them.
fn read_locks(store: &Store) -> impl Iterator<Item = Lock> {
    let directory = store.peek(&format!("{DIRECTORY}/groups"));
    let groups = directory.map(|found| found.with_hidden(true).listing(false, store.clock()).nodes);
    let names = (groups.into_iter().flatten()).map(|group| Some(group.node.path.name().to_owned()));
    // Put the default lock (`None`) last. Releasing it deletes the key that maps the holder's
    // machine ID to its host name, and the other locks need that key to find the host.
    names
        .chain([None])
        .filter_map(|group| Lock::read(store, group))
}

fn read_node(store: &Store, key: &str) -> Option<NodeView> {
    Some(store.peek(key)?.view(store.clock()))
}
