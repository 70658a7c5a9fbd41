//! Reads the present state of the keys that a write affects.

use std::collections::BTreeSet;

use bytes::Bytes;

use oxetcd_base::api::Api;
use oxetcd_base::proto::{LeaseTimeToLiveRequest, RangeRequest};
use oxetcd_client::error_code::{NOT_A_DIRECTORY, NOT_FOUND};
use oxetcd_client::{Client, Error, Get};

use super::Keys;
use crate::Exit;

/// The number of paths by which the hooks of a write are looked up.
const ROOTS_MAX: usize = 64;

/// A key that has a value.
pub(super) struct StoredKey {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    /// Whether it has a TTL or a lease.
    pub(super) expires: bool,
}

impl Keys {
    /// Reads those of the keys that exist.
    pub(super) async fn read(&self, client: &Client, api: Api) -> Result<Vec<StoredKey>, Exit> {
        match (self, api) {
            (Self::One(key), Api::V2) => read_tree(client, key, false).await,
            (Self::Tree(key), _) => read_tree(client, key, true).await,
            (Self::One(key), Api::V3) => read_range(client, key, &Bytes::new()).await,
            (Self::Range { start, end }, _) => read_range(client, start, end).await,
            (Self::Leased(id), _) => {
                let request = LeaseTimeToLiveRequest {
                    id: *id,
                    keys: true,
                };
                let mut stored = Vec::new();
                for key in client.call(&request).await?.keys {
                    stored.extend(read_range(client, &key, &Bytes::new()).await?);
                }
                Ok(stored)
            }
        }
    }
}

async fn read_tree(client: &Client, key: &[u8], recursive: bool) -> Result<Vec<StoredKey>, Exit> {
    let get = Get {
        recursive,
        hidden: recursive,
        consistent: true,
        ..Get::default()
    };
    let root = match client.get(&String::from_utf8_lossy(key), &get).await {
        Ok(event) => event.node,
        Err(Error::Api(error)) if [NOT_FOUND, NOT_A_DIRECTORY].contains(&error.error_code) => {
            return Ok(Vec::new());
        }
        Err(error) => return Err(error.into()),
    };

    let mut stored = Vec::new();
    let mut pending = vec![root];
    while let Some(node) = pending.pop() {
        if !node.dir {
            stored.push(StoredKey {
                key: node.key.into(),
                value: node.value.unwrap_or_default().into(),
                expires: node.ttl.is_some(),
            });
        } else if recursive {
            pending.extend(node.nodes);
        }
    }
    Ok(stored)
}

async fn read_range(client: &Client, start: &Bytes, end: &Bytes) -> Result<Vec<StoredKey>, Exit> {
    let request = RangeRequest {
        key: start.clone(),
        range_end: end.clone(),
        ..RangeRequest::default()
    };
    let (_, found) = client.range_all(&request).await?;

    let stored = found.into_iter().map(|found| StoredKey {
        key: found.key,
        value: found.value,
        expires: found.lease != 0,
    });
    Ok(stored.collect())
}

/// Returns a few paths at or below which all `keys` lie. These are the keys themselves, unless they are too many.
pub(super) fn list_roots<'k>(keys: impl Iterator<Item = &'k [u8]>) -> Vec<String> {
    let mut roots = BTreeSet::from_iter(keys.map(|key| String::from_utf8_lossy(key).into_owned()));
    let count_levels = |root: &str| root.matches('/').count();

    while roots.len() > ROOTS_MAX {
        let deepest = roots.iter().map(|root| count_levels(root)).max();
        if deepest <= Some(1) {
            return vec![String::from("/")];
        }

        let shorten = |root: String| match root.rsplit_once('/') {
            Some((parent, _)) if Some(count_levels(&root)) == deepest => parent.to_owned(),
            Some(_) | None => root,
        };
        roots = roots.into_iter().map(shorten).collect();
    }
    roots.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_keys_are_reduced_to_their_parents() {
        for (count, form, expected) in [
            (2, "/a/b/N", vec!["/a/b/0", "/a/b/1", "/other"]),
            (100, "/a/b/N", vec!["/a/b", "/other"]),
            (100, "/a/N/c", vec!["/a", "/other"]),
            (100, "flat-N", vec!["/"]),
        ] {
            let mut keys = Vec::from_iter((0..count).map(|n| form.replace('N', &n.to_string())));
            keys.push(String::from("/other"));
            assert_eq!(list_roots(keys.iter().map(String::as_bytes)), expected);
        }
    }
}
