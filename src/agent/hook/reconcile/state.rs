//! The state of a hook's keys, as a rollout identifies it.

use super::tree::Tree;
use crate::agent::hook::read_error::ReadError;
use crate::agent::hook::subject::{Api, Subject};
use crate::agent::hook::{listing, v3};
use crate::client::Client;

/// Reads the keys, and returns the index of the store and their state. Linearizable.
pub(crate) async fn read_state(
    client: &Client,
    subject: &Subject,
) -> Result<(u64, String), ReadError> {
    let tree = if subject.api == Api::V2 {
        let (index, node, _) = listing::read_tree(client, subject, 0).await?;
        Tree::new(&subject.key, index, node)
    } else {
        let range = v3::read(client, subject, 0).await?;
        Tree::from_range(subject, range, &mut v3::Warnings::default())
    };
    Ok((tree.index, tree.to_state()))
}
