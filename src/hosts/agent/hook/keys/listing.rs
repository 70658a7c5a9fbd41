//! Reads a key or a subtree through the v2 API.

use std::time::Duration;

use oxetcd_client::error_code::NOT_FOUND;
use oxetcd_client::{Client, Error, ExactValues, Get, Node, Request};
use oxetcd_template::watched::coverage::Coverage;
use oxetcd_template::watched::subject::Subject;

/// The maximum number of reads from a member that has not reached the expected index. If the member
/// is still behind after the last read, the hook assumes that the store was replaced.
const READS_MAX: usize = 5;

/// The delay before reading from a lagging member again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The result of reading a v2 key.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) index: u64,
    /// The key's node, if it exists.
    pub(crate) node: Option<Node>,
    /// The values that `node` lacks, because they are not UTF-8 or contain U+FFFD.
    pub(crate) exact: ExactValues,
}

/// Reads a v2 subtree. Returns the store's index, the root node, and how much of the subtree the user may read.
///
/// # Errors
///
/// No member could be reached, the read was refused, or the response is malformed.
pub(crate) async fn read_tree(
    client: &Client,
    subject: &Subject,
    at_least: u64,
) -> Result<(Found, Coverage), Error> {
    let may_read_all =
        async || Ok::<_, Error>(!subject.recursive || client.may_read_below(&subject.key).await?);

    // Check permissions both before and after the read, because they may change during it.
    let was_permitted = may_read_all().await?;
    let found = read_node(client, subject, at_least).await?;
    let is_file = found.node.as_ref().is_some_and(|node| !node.dir);
    let is_complete = is_file || (was_permitted && may_read_all().await?);
    let coverage = if is_complete {
        Coverage::Whole
    } else {
        Coverage::Part
    };
    Ok((found, coverage))
}

/// Reads the watched v2 key. Returns the store's index, and the key's node if it exists. If the
/// index is below `at_least`, retries a few times to let the member catch up.
///
/// # Errors
///
/// As for [`read_tree`].
pub(crate) async fn read_node(
    client: &Client,
    subject: &Subject,
    at_least: u64,
) -> Result<Found, Error> {
    let mut found = read_once(client, subject).await?;
    for _ in 1..READS_MAX {
        if found.index >= at_least {
            break;
        }
        tokio::time::sleep(RETRY_AFTER).await;
        found = read_once(client, subject).await?;
    }
    Ok(found)
}

async fn read_once(client: &Client, subject: &Subject) -> Result<Found, Error> {
    // Use a quorum read only with oxetcd. The caller needs the store's index, but etcd 0.4 responds
    // to a quorum read with the key's index.
    let quorum = client.send(&Request::page("/version")).await?.is_oxetcd;
    let get = Get {
        recursive: subject.recursive,
        quorum,
        ..Get::default()
    };

    let request = if quorum {
        get.request_exactly(&subject.key)
    } else {
        get.request(&subject.key)
    };

    let answer = client.send(&request).await?;
    match answer.event() {
        Ok(event) => {
            let index = answer.index.unwrap_or(event.node.modified_index);
            Ok(Found {
                index,
                node: Some(event.node),
                exact: answer.read_exact_values()?,
            })
        }
        Err(Error::Api(error)) if error.error_code == NOT_FOUND => Ok(Found {
            index: error.index,
            ..Found::default()
        }),
        Err(error) => Err(error),
    }
}
