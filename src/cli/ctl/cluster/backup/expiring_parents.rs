//! Keeps `etcdctl import` from writing permanent keys into a directory that has a TTL, with which they would expire.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};

use oxetcd_client::error_code::NOT_FOUND;
use oxetcd_client::{Client, Error, Get};
use oxetcd_site::keys_file::list_parents;

use super::dump::{LEVELS_MAX, Saved};
use super::retry::{is_refusal, retry};
use crate::Exit;
use crate::frame::terminal::diff::to_safe_line;

/// The number of concurrent reads.
const READS_MAX: usize = 16;

/// Fails if the cluster has a directory with a TTL at or above one of the permanent `nodes`.
pub(super) async fn refuse(client: &Client, nodes: &[Saved]) -> Result<(), Exit> {
    let mut missing = BTreeSet::new();

    // Read from the top down, so that nothing below a missing directory costs a request.
    for level in list_permanent_directories(nodes).into_values() {
        let may_exist = |key: &&str| !list_parents(key).any(|parent| missing.contains(parent));
        let keys = Vec::from_iter(level.into_iter().filter(may_exist));
        let mut reads = stream::iter(keys)
            .map(|key| async move {
                let get = Get::default();
                (
                    key,
                    retry(|error| !is_refusal(error), || client.get(key, &get)).await,
                )
            })
            .buffered(READS_MAX);

        while let Some((key, result)) = reads.next().await {
            match result {
                Ok(event) if event.node.dir && event.node.ttl.is_some() => {
                    let key = to_safe_line(key.as_bytes());
                    return Err(Exit::refused(format!(
                        "the directory {key} has a TTL, so the permanent keys of the file would expire with it; \
                         nothing was changed (remove the directory first, or wait until it has expired)"
                    )));
                }
                Ok(_) => {}
                Err(Error::Api(error)) if error.error_code == NOT_FOUND => {
                    missing.insert(key);
                }
                // The caller may lack the permission for a parent, or a key may be in its place. The writes report that.
                Err(error) if is_refusal(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

/// Lists, by their depth, the directories that are or contain a node which is permanent in the file.
fn list_permanent_directories(nodes: &[Saved]) -> BTreeMap<usize, BTreeSet<&str>> {
    let leases = nodes.iter().filter(|saved| saved.is_lease());
    let leases = BTreeSet::from_iter(leases.map(|saved| saved.key.as_str()));

    let mut levels: BTreeMap<usize, BTreeSet<&str>> = BTreeMap::new();
    for saved in nodes.iter().filter(|saved| saved.ttl.is_none()) {
        let parents = || list_parents(&saved.key).skip(1).take(LEVELS_MAX);
        if parents().any(|parent| leases.contains(parent)) {
            continue;
        }

        let own = saved.value.is_none().then_some(saved.key.as_str());
        for (depth, directory) in parents().chain(own).enumerate() {
            levels.entry(depth).or_default().insert(directory);
        }
    }
    levels
}
