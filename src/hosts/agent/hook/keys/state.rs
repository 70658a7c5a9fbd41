//! Reads all keys of a hook as one consistent snapshot.
//!
//! In v3, all ranges are read at one revision. v2 cannot read at a past index, so the listings of
//! the watched keys may be at different indices. Each older listing is brought up to the newest
//! index by replaying events, or by checking that its keys have not changed.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use oxetcd_base::api::Api;
use oxetcd_client::Client;
use oxetcd_client::watch::{Change, fetch_progress, fetch_status};
use oxetcd_template::watched::coverage::Coverage;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::{Tree, has_ambiguous_value};
use oxetcd_template::watched::v3::{self, Warnings};

use super::listing;
use super::read_error::ReadError;
use super::watch::{Changes, Update, Watch, to_v2};

/// The maximum wait for the next event while a watch is catching up. The hook then asks the member
/// whether any events are still in flight.
pub(crate) const PROBE_AFTER: Duration = Duration::from_millis(10);

/// The maximum wait for a watch to deliver outstanding events. If they do not arrive in time, the
/// hook rereads all keys instead.
pub(crate) const SETTLE_MAX: Duration = Duration::from_secs(3);

/// The maximum number of attempts to read several keys consistently, at the same store index.
const ATTEMPTS_MAX: usize = 8;

/// The number of attempts, out of `ATTEMPTS_MAX`, that replay events to bring all keys to the same
/// index. The remaining attempts instead read the keys twice, and check that nothing has changed.
const REPLAYS_MAX: usize = 2;

#[derive(Debug, thiserror::Error)]
#[error("{}", .error.explain(.subject))]
pub struct KeyReadError {
    pub error: ReadError,
    subject: Subject,
}

impl KeyReadError {
    pub(crate) fn new(error: ReadError, subject: &Subject) -> Box<Self> {
        let subject = subject.clone();
        Box::new(Self { error, subject })
    }
}

/// Reads the keys linearizably. Returns the store index, and each digest by which a rollout may identify
/// their values. That depends on whether a hook has copies, and on whether it takes turns for expiring keys.
pub async fn read_state(
    client: &Arc<Client>,
    subjects: &[Subject],
) -> Result<(u64, Vec<String>), Box<KeyReadError>> {
    let tree = Tree::join(read_parts(client, subjects, 0, &[], &mut Warnings::default()).await?);
    let permanent = tree.without_expiring();
    let states = [&tree, &permanent].map(|keys| [keys.to_state(), keys.to_exact_state()]);
    Ok((tree.index, states.concat()))
}

/// Reads a linearizable snapshot of the watched keys, and returns one tree per item of `subjects`.
/// In v2, waits for the member to reach index `at_least`.
///
/// `earlier` is the previous snapshot. If the user has lost permission to read a key, the key keeps
/// its value from `earlier`, so that it does not appear deleted.
pub(crate) async fn read_parts(
    client: &Arc<Client>,
    subjects: &[Subject],
    at_least: u64,
    earlier: &[Tree],
    warnings: &mut Warnings,
) -> Result<Vec<Tree>, Box<KeyReadError>> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        let mut parts: Vec<Tree> = Vec::new();
        for (at, subject) in subjects.iter().enumerate() {
            let first = if subject.api == Api::V2 { at_least } else { 0 };
            let index = parts.last().map_or(first, |part| part.index);
            let part = read_part(client, subject, index, earlier.get(at), warnings).await;
            parts.push(part.map_err(|error| KeyReadError::new(error, subject))?);
        }

        match align(client, subjects, &mut parts, attempt > REPLAYS_MAX).await {
            Ok(()) => return Ok(parts),
            Err(subject) if attempt == ATTEMPTS_MAX => {
                return Err(KeyReadError::new(ReadError::Unsettled, subject));
            }
            Err(_) => {}
        }
    }
}

/// Reads one watched key or subtree. A v3 read is at revision `index`, and a v2 read is at `index`
/// or later. An `index` of 0 reads the current keys.
pub async fn read_part(
    client: &Client,
    subject: &Subject,
    index: u64,
    earlier: Option<&Tree>,
    warnings: &mut Warnings,
) -> Result<Tree, ReadError> {
    // Missing permissions can hide some of the hook's keys. `listed` is the part that this read can
    // see, and `watched` is the part that a watch can see.
    let (mut tree, listed, watched) = if subject.api == Api::V2 {
        let (found, coverage) = listing::read_tree(client, subject, index).await?;
        let mut tree = Tree::new(&subject.key, found.index, found.node);
        for (key, value) in &found.exact {
            tree.set_exact(key, value);
        }
        (tree, coverage, coverage)
    } else {
        let range = v3::read(client, subject, index).await?;
        let watched = range.coverage;
        // Treat the read as complete if permissions hide no existing key. For example, a hook that
        // can read only below `/app` misses nothing while `/app` itself does not exist.
        let listed = if range.is_whole {
            Coverage::Whole
        } else {
            watched
        };
        (Tree::from_range(subject, range, warnings), listed, watched)
    };
    tree.note_cluster(client);

    if let Some(earlier) = earlier
        && listed != Coverage::Whole
    {
        let unreadable = listed
            .find_unreadable(client, subject, tree.missing(earlier))
            .await?;
        tree.keep(earlier, &unreadable, warnings);
        tree.is_partial = listed.is_partial() && earlier.is_partial;
    }

    tree.coverage = watched;
    Ok(tree)
}

/// Brings all trees in `parts` up to the store index of the last tree, so that they form a
/// consistent snapshot. `subjects` has the watched key of each tree. On failure, returns the key
/// whose tree could not be updated.
///
/// Normally replays the events that each tree has missed. If `may_compare` is set, rereads the tree
/// instead, and fails if the tree has changed.
async fn align<'s>(
    client: &Arc<Client>,
    subjects: &'s [Subject],
    parts: &mut [Tree],
    may_compare: bool,
) -> Result<(), &'s Subject> {
    let Some((last, others)) = parts.split_last_mut() else {
        return Ok(());
    };

    for (part, subject) in others.iter_mut().zip(subjects) {
        if part.cluster != last.cluster || part.index > last.index {
            return Err(subject);
        }
        if part.index == last.index {
            continue;
        }

        let is_aligned = if may_compare {
            // Replaying events has failed, so reread the tree and accept it if nothing has changed.
            // This is only a fallback, because it misses a key that was created and deleted between
            // the two reads.
            let mut warnings = Warnings::default();
            let again = read_part(client, subject, last.index, Some(&*part), &mut warnings).await;
            again.is_ok_and(|again| {
                again.modified == part.modified && again.digest() == part.digest()
            })
        } else {
            timeout(SETTLE_MAX, replay(client, subject, part, last.index)).await == Ok(Some(()))
        };
        if !is_aligned {
            return Err(subject);
        }

        part.index = last.index;
    }
    Ok(())
}

/// Applies the v2 events up to index `until` to `tree`. Returns `None` if some events may be
/// missing.
async fn replay(
    client: &Arc<Client>,
    subject: &Subject,
    tree: &mut Tree,
    until: u64,
) -> Option<()> {
    if !subject.recursive && tree.find(&subject.key).is_some_and(|node| node.is_dir) {
        return None;
    }

    for change in read_events(client, subject, tree.index, until).await? {
        if has_ambiguous_value(&change.event) {
            return None;
        }
        tree.apply(&change.event);
    }
    Some(())
}

/// Reads the v2 events with an index above `after`, up to and including `until`. Returns `None` if
/// the member cannot confirm that it has sent all of those events.
pub(crate) async fn read_events(
    client: &Arc<Client>,
    subject: &Subject,
    after: u64,
    until: u64,
) -> Option<Vec<Arc<Change>>> {
    let mut events: Vec<Arc<Change>> = Vec::new();
    let mut watch = Watch::since(client, subject, after + 1);
    let Ok(Update::Established { member, .. }) = watch.next().await else {
        return None;
    };
    fetch_status(client, &member)
        .await
        .ok()
        .filter(|status| status.is_oxetcd)?;

    loop {
        tokio::select! {
            biased;
            update = watch.next() => match update.ok()? {
                Update::Changes(Changes::V2(change)) if change.event.node.modified_index > until => return Some(events),
                Update::Changes(Changes::V2(change)) => events.push(change),
                Update::Progress(_) => {}
                Update::Established { .. } | Update::Changes(Changes::V3(_)) | Update::Lost(_) => return None,
            },
            () = sleep(PROBE_AFTER) => {
                let last = events.last().map_or(after, |change| change.event.node.modified_index);
                if fetch_progress(client, &member, &to_v2(subject, Some(last + 1))).await >= Some(until) {
                    return Some(events);
                }
            }
        }
    }
}
