//! Reads the watched keys of an event hook into a [`Listing`].

use std::sync::Arc;

use oxetcd_base::api::Api;
use oxetcd_client::watch::Change;
use oxetcd_client::{Client, Error};
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::v3;

use super::ledger::KnownKeys;
use super::relist::{Listing, Selection};
use crate::hook::keys::listing::{Found, read_node, read_tree};
use crate::hook::keys::read_error::ReadError;

/// Lists the watched keys. In v2, waits a few seconds for a lagging member to reach index
/// `at_least`.
///
/// # Errors
///
/// No member could be reached, the read was refused, or the response is malformed.
pub(super) async fn read(
    client: &Client,
    subject: &Subject,
    at_least: u64,
) -> Result<Listing, ReadError> {
    if subject.api == Api::V2 {
        let (Found { index, node, exact }, coverage) = read_tree(client, subject, at_least).await?;
        let mut listing = Listing::new(index, node, subject.recursive);
        listing.add_values(exact);
        listing.coverage = coverage;
        return Ok(listing);
    }

    // Ignore `at_least` in v3, because the read is linearizable and cannot be stale.
    Ok(Listing::from_range(v3::read(client, subject, 0).await?))
}

/// Returns the store's index, and a synthetic `set` event for each existing v2 key, oldest first.
/// If the member's index is below `at_least`, retries a few times to let the member catch up.
///
/// # Errors
///
/// As for [`read`].
pub async fn list_changes(
    client: &Client,
    subject: &Subject,
    at_least: u64,
) -> Result<(u64, Vec<Arc<Change>>), Error> {
    let Found { index, node, exact } = read_node(client, subject, at_least).await?;
    let mut listing = Listing::new(index, node, subject.recursive);
    listing.add_values(exact);

    let items = listing.changes(&KnownKeys::default(), Selection::Changed);
    Ok((index, items.into_iter().map(|item| item.change).collect()))
}
