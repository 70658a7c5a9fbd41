//! Produces hints for a hook that finds no keys. It looks for the keys in the other keyspace (v2 or
//! v3), and with their leading slash added or removed. It also finds keys below a key that is watched
//! without `recursive`, and v3 keys of which the watched key is only a prefix.

use std::time::Duration;

use tokio::time::timeout;

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file::excerpt;
use oxetcd_client::error_code::NOT_FOUND;
use oxetcd_client::{Client, Error, Get, Node};
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::v3;

use super::read_error::ReadError;

/// The timeout for checking whether one path has any keys.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a warning if `subject` has no keys, but a similar path does. For example, the hook
/// watches `/app` in v2, but the keys were written to `/app` or `app` in v3.
///
/// # Errors
///
/// No member responds.
pub async fn find_if_empty(
    client: &Client,
    subject: &Subject,
) -> Result<Option<String>, ReadError> {
    match has_keys(client, subject).await? {
        Some(false) => find(client, subject).await,
        Some(true) | None => Ok(None),
    }
}

/// Looks for keys that the hook was probably meant to watch, and returns a warning if any exist.
/// Tries the watched key in the other keyspace, and with its leading slash added or removed.
pub(crate) async fn find(client: &Client, subject: &Subject) -> Result<Option<String>, ReadError> {
    let name = subject.key.trim_start_matches('/');
    let absolute = format!("/{name}");
    let relative = name.to_owned();

    for (api, key) in [
        (Api::V3, absolute.clone()),
        (Api::V3, relative),
        (Api::V2, absolute),
    ] {
        let other = Subject {
            api,
            key,
            recursive: subject.recursive,
        };
        let is_alternative = other != *subject && !other.key.is_empty();
        if is_alternative && has_keys(client, &other).await? == Some(true) {
            let hook_api = subject.api.name();
            let api = api.name();
            return Ok(Some(format!(
                "no {hook_api} key is at {:?}, but the {api} keyspace has keys at {:?}; if these are meant, use that key with api: {api}",
                subject.key, other.key
            )));
        }
    }
    find_by_prefix(client, subject).await
}

/// Returns a warning if the v3 key of `subject` seems to be meant as a prefix, as in etcd's `get --prefix`.
async fn find_by_prefix(client: &Client, subject: &Subject) -> Result<Option<String>, ReadError> {
    let key = &subject.key;
    let is_unfinished = key.ends_with(|last: char| !last.is_alphanumeric());
    if subject.api != Api::V3 || !is_unfinished && !subject.recursive {
        return Ok(None);
    }

    let reading = async { Ok(v3::find_longer_key(client, subject).await?) };
    let Some(longer) = ask(client, reading).await?.flatten() else {
        return Ok(None);
    };
    // `/services/web2/h1` belongs to another directory than `/services/web`, which may well be empty.
    let is_in_other_directory = longer
        .get(key.len()..)
        .is_some_and(|rest| rest.contains('/'));
    if !is_unfinished && is_in_other_directory {
        return Ok(None);
    }

    let remedy = match key.rsplit_once('/') {
        Some((parent, _)) => format!("watch \"{parent}/\" with `recursive: true`"),
        None => String::from("keep them below a common path, and watch that"),
    };
    Ok(Some(format!(
        "{key:?} is a path and not a prefix, so keys such as {:?} are not watched; if they are meant, {remedy}",
        excerpt(&longer)
    )))
}

/// Returns a warning if `subject` is not recursive, but has keys below it. `remedy` is the setting or
/// the flag that would watch those keys.
///
/// # Errors
///
/// No member responds.
pub async fn find_unwatched(
    client: &Client,
    subject: &Subject,
    remedy: &str,
) -> Result<Option<String>, ReadError> {
    if subject.recursive {
        return Ok(None);
    }

    let reading = async {
        if subject.api == Api::V3 {
            return Ok(v3::has_keys_below(client, subject).await?);
        }
        let node = read_node(client, &subject.key).await?;
        Ok(node.is_some_and(|node| !node.nodes.is_empty()))
    };
    if ask(client, reading).await? != Some(true) {
        return Ok(None);
    }

    Ok(Some(format!(
        "the keys below {} are not watched, so their changes run nothing; to watch them, use {remedy}",
        subject.label()
    )))
}

/// Returns whether any of the keys that `subject` watches exists. Returns `None` if the user may
/// not read them, or if the server does not serve their API (v2 or v3).
pub async fn has_keys(client: &Client, subject: &Subject) -> Result<Option<bool>, ReadError> {
    let reading = async {
        if subject.api == Api::V3 {
            return Ok(v3::has_keys(client, subject).await?);
        }
        let node = read_node(client, &subject.key).await?;
        Ok(node.is_some_and(|node| !node.dir || !node.nodes.is_empty()))
    };
    ask(client, reading).await
}

async fn read_node(client: &Client, key: &str) -> Result<Option<Node>, ReadError> {
    match client.peek(&Get::default().request(key)).await?.event() {
        Ok(event) => Ok(Some(event.node)),
        Err(Error::Api(error)) if error.error_code == NOT_FOUND => Ok(None),
        Err(error) => Err(ReadError::from(error)),
    }
}

/// Waits for `reading` for up to `TIMEOUT`. Returns `None` if the server refuses it.
async fn ask<T>(
    client: &Client,
    reading: impl Future<Output = Result<T, ReadError>>,
) -> Result<Option<T>, ReadError> {
    match timeout(TIMEOUT, reading).await {
        Ok(Err(error)) if error.is_unavailable() => Err(error),
        Ok(found) => Ok(found.ok()),
        Err(_) => {
            let silent = |member| (member, oxetcd_client::Cause::Timeout(TIMEOUT));
            Err(Error::NoMember(client.members().into_iter().map(silent).collect()).into())
        }
    }
}
