//! The v3 keys of a hook: the range that has them, and those of its keys that are paths.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::subject::{Subject, is_clean};
use crate::client::Client;
use crate::client::v3::{Error, Watch, WatchEvent, prefix_end};
use crate::proto::{KeyValue, RangeRequest, WatchCreateRequest};
use crate::user_file::excerpt;

/// The number of different warnings of one hook; further ones are dropped.
const WARNINGS_MAX: usize = 100;

/// The warnings of a hook so far, each once. A clone shares them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Warnings(Arc<Vec<String>>);

impl Warnings {
    /// Adds a warning, unless it is known or there are too many.
    pub(super) fn add(&mut self, text: String) {
        if self.0.len() <= WARNINGS_MAX && !self.0.contains(&text) {
            let is_last = self.0.len() == WARNINGS_MAX;
            Arc::make_mut(&mut self.0).push(if is_last {
                String::from("further warnings about keys are not shown")
            } else {
                text
            });
        }
    }

    /// Returns the warnings that were added since this was `earlier`.
    pub(crate) fn since(&self, earlier: &Self) -> &[String] {
        self.0.get(earlier.0.len()..).unwrap_or_default()
    }

    /// Returns all warnings.
    pub(crate) fn all(&self) -> &[String] {
        &self.0
    }
}

/// Returns whether a key of the range is the hook's key or below it: the range of `/a` also has `/a-b`.
pub(super) fn is_within(subject: &Subject, key: &[u8]) -> bool {
    let rest = key.strip_prefix(subject.key.trim_end_matches('/').as_bytes());
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
}

/// Returns the text of a key that the hook acts on. Warns of one that is its own, but not a clean path.
pub(super) fn to_path<'k>(
    subject: &Subject,
    key: &'k [u8],
    warnings: &mut Warnings,
) -> Option<&'k str> {
    if !is_within(subject, key) {
        return None;
    }
    let path = str::from_utf8(key).ok().filter(|key| is_clean(key));
    if path.is_none() {
        let shown =
            str::from_utf8(key).map_or_else(|_| key.escape_ascii().to_string(), String::from);
        warnings.add(format!(
            "the key \"{}\" is not a clean path; left out",
            excerpt(&shown)
        ));
    }
    path
}

/// Returns the revision of the store, and all keys of the hook's range at it.
pub(super) async fn read(
    client: &Client,
    subject: &Subject,
    warnings: &mut Warnings,
) -> Result<(u64, Vec<KeyValue>), Error> {
    let range = find_range(client, subject, warnings).await?;
    let (header, keys) = client.range_all(&range).await?;
    Ok((to_index(header.revision), keys))
}

/// Converts a revision to the type of a v2 index.
pub(super) fn to_index(revision: i64) -> u64 {
    revision.try_into().unwrap_or(0)
}

/// Returns the widest range that the user may read: the key with those below it, only those below it, or only the key. A
/// role for the prefix `/a/` may read neither `/a` nor the keys between the two.
async fn find_range(
    client: &Client,
    subject: &Subject,
    warnings: &mut Warnings,
) -> Result<RangeRequest, Error> {
    let own = RangeRequest {
        key: subject.key.clone().into(),
        ..RangeRequest::default()
    };
    if !subject.recursive {
        return Ok(own);
    }
    let prefix = format!("{}/", subject.key.trim_end_matches('/'));
    let whole = RangeRequest {
        range_end: prefix_end(prefix.as_bytes()),
        ..own.clone()
    };
    let below = RangeRequest {
        key: prefix.into(),
        ..whole.clone()
    };
    if may_read(client, &whole).await? {
        return Ok(whole);
    }
    let key = &subject.key;
    let (range, left_out) = match (
        may_read(client, &below).await?,
        may_read(client, &own).await?,
    ) {
        (_, false) => return Ok(below),
        (true, true) => (below, "the value of"),
        (false, true) => (own, "every key below"),
    };
    warnings.add(format!(
        "{left_out} {key} is left out: the user may not read the whole prefix {key}"
    ));
    Ok(range)
}

async fn may_read(client: &Client, range: &RangeRequest) -> Result<bool, Error> {
    let count = RangeRequest {
        count_only: true,
        ..range.clone()
    };
    match client.call(&count).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_permission_denied() => Ok(false),
        Err(error) => Err(error),
    }
}

/// A watch of the range of a hook.
pub(super) enum RangeWatch {
    Starting(BoxFuture<'static, Result<Watch, Error>>),
    Running(Watch),
    Failed(Error),
}

impl RangeWatch {
    /// Prepares a watch from revision `since` on; from now on for 0.
    pub(super) fn new(client: Arc<Client>, subject: Subject, since: u64, prev_kv: bool) -> Self {
        Self::Starting(Box::pin(async move {
            // The listing has the same warnings.
            let range = find_range(&client, &subject, &mut Warnings::default()).await?;
            let request = WatchCreateRequest {
                key: range.key,
                range_end: range.range_end,
                start_revision: since.try_into().unwrap_or(i64::MAX),
                prev_kv,
                ..WatchCreateRequest::default()
            };
            Ok(if since == 0 {
                Watch::start(client, request)
            } else {
                Watch::resume(client, request)
            })
        }))
    }

    /// Returns the next item, as [`Watch::next`] does. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<WatchEvent, Error> {
        loop {
            match self {
                Self::Starting(starting) => {
                    *self = starting.await.map_or_else(Self::Failed, Self::Running);
                }
                Self::Running(watch) => return watch.next().await,
                Self::Failed(error) => return Err(error.clone()),
            }
        }
    }
}
