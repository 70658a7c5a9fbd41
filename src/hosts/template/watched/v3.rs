//! Reading and watching a hook's v3 keys, and interpreting them as paths.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use oxetcd_base::api::is_clean;
use oxetcd_base::proto::{KeyValue, RangeRequest, WatchCreateRequest};
use oxetcd_base::util::user_file::excerpt;
use oxetcd_client::Client;
use oxetcd_client::v3::{Error, Watch, WatchEvent, prefix_end};

use super::coverage::Coverage;
use super::subject::Subject;

/// The maximum number of distinct warnings per hook. Further warnings are dropped.
const WARNINGS_MAX: usize = 100;

/// The interval at which a hook rechecks its permissions while it lacks read access to some of its
/// watched keys.
const RECHECK_AFTER: Duration = Duration::from_secs(3);

/// The v3 keys that a hook watches, as read at one revision.
pub struct Range {
    pub index: u64,
    pub keys: Vec<KeyValue>,
    /// The number of keys in the raw byte range, including siblings such as `/a-b` when the hook watches `/a`.
    pub(crate) count: usize,
    pub coverage: Coverage,
    /// Whether the hook is known to have read permission for all of its keys.
    pub is_whole: bool,
}

/// A hook's deduplicated warnings, in order of occurrence. Cloning is cheap (copy on write).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Warnings(Arc<Vec<String>>);

impl Warnings {
    /// Adds a warning, unless it is a duplicate or `WARNINGS_MAX` is reached.
    pub fn add(&mut self, text: String) {
        if self.0.len() <= WARNINGS_MAX && !self.0.contains(&text) {
            let is_last = self.0.len() == WARNINGS_MAX;
            Arc::make_mut(&mut self.0).push(if is_last {
                String::from("further warnings about keys are not shown")
            } else {
                text
            });
        }
    }

    /// Returns the warnings that were added after `earlier` was cloned from this list.
    pub fn since(&self, earlier: &Self) -> &[String] {
        self.0.get(earlier.0.len()..).unwrap_or_default()
    }

    pub fn all(&self) -> &[String] {
        &self.0
    }
}

/// Returns whether `key` is the watched key or a descendant. This filter is needed because the
/// watched byte range for `/a` also contains siblings such as `/a-b`.
pub fn is_within(subject: &Subject, key: &[u8]) -> bool {
    let rest = key.strip_prefix(subject.key.trim_end_matches('/').as_bytes());
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
}

/// Decodes `key` as UTF-8. If it is invalid, adds a warning and returns `None`.
pub fn to_text<'k>(key: &'k [u8], warnings: &mut Warnings) -> Option<&'k str> {
    let text = str::from_utf8(key).ok();
    if text.is_none() {
        let shown = excerpt(&key.escape_ascii().to_string());
        warnings.add(format!("the key \"{shown}\" is not UTF-8; left out"));
    }
    text
}

/// Returns whether `key` contains a NUL byte, and so cannot be passed to the hook's command in an
/// environment variable. For such a key, adds a warning that the key is skipped.
pub fn has_nul(key: &str, warnings: &mut Warnings) -> bool {
    let has_nul = key.contains('\0');
    if has_nul {
        let shown = excerpt(&key.escape_debug().to_string());
        warnings.add(format!(
            "the key \"{shown}\" has a NUL; left out without `json`"
        ));
    }
    has_nul
}

/// Returns `key` as text if it is UTF-8 and a normalized path (see `is_clean`). Otherwise adds a
/// warning and returns `None`.
pub(crate) fn to_path<'k>(key: &'k [u8], warnings: &mut Warnings) -> Option<&'k str> {
    let path = str::from_utf8(key).ok().filter(|key| is_clean(key));
    if path.is_none() {
        let shown =
            str::from_utf8(key).map_or_else(|_| key.escape_ascii().to_string(), String::from);
        warnings.add(format!(
            "the key \"{}\" is not a clean path; left out of templates",
            excerpt(&shown)
        ));
    }
    path
}

/// Reads a hook's keys at `revision`, where 0 means the current revision.
pub async fn read(client: &Client, subject: &Subject, revision: u64) -> Result<Range, Error> {
    let (mut request, coverage) = find_range(client, subject).await?;
    request.revision = revision.try_into().unwrap_or(i64::MAX);
    let (header, mut keys) = client.range_all(&request).await?;
    let total = keys.len();
    keys.retain(|kv| is_within(subject, &kv.key));

    let [mut exact, _] = to_ranges(subject);
    exact.revision = if revision == 0 {
        header.revision
    } else {
        request.revision
    };
    let is_whole = coverage == Coverage::Whole
        || coverage == Coverage::Below && count(client, &exact).await? == 0;

    Ok(Range {
        is_whole,
        count: total,
        index: to_index(header.revision),
        keys,
        coverage,
    })
}

/// Counts the keys in the hook's range at `revision`. Returns `None` if any of them was modified after revision `known`.
pub async fn count_if_unwritten(
    client: &Client,
    subject: &Subject,
    coverage: Coverage,
    known: u64,
    revision: u64,
) -> Result<Option<usize>, Error> {
    let [exact, below] = to_ranges(subject);
    let range = match coverage {
        Coverage::Whole if subject.recursive => RangeRequest {
            key: exact.key,
            ..below
        },
        Coverage::Whole | Coverage::Own => exact,
        Coverage::Prefix | Coverage::Below | Coverage::Part => below,
    };

    // Use one request both to detect writes after revision `known` and to count all keys. With
    // `min_mod_revision`, the response lists only newer keys, but its `count` still covers the
    // whole range.
    let request = RangeRequest {
        revision: revision.try_into().unwrap_or(i64::MAX),
        min_mod_revision: (known + 1).try_into().unwrap_or(i64::MAX),
        keys_only: true,
        limit: 1,
        ..range
    };
    let response = client.call(&request).await?;
    if !response.kvs.is_empty() {
        return Ok(None);
    }
    Ok(response.count.try_into().ok())
}

/// Returns whether `subject` has any key that the user may read.
pub async fn has_keys(client: &Client, subject: &Subject) -> Result<bool, Error> {
    let [exact, below] = to_ranges(subject);
    match count(client, &exact).await {
        Ok(0) if subject.recursive => {}
        Err(error) if subject.recursive && error.is_permission_denied() => {}
        counted => return Ok(counted? > 0),
    }
    Ok(count(client, &below).await? > 0)
}

/// Returns whether any key is below the key of `subject`, whether or not `subject` is recursive.
pub async fn has_keys_below(client: &Client, subject: &Subject) -> Result<bool, Error> {
    let [_, below] = to_ranges(subject);
    Ok(count(client, &below).await? > 0)
}

/// Returns a key that begins with the key of `subject` without being below it, such as `app/node-1` for `app/node-`.
pub async fn find_longer_key(client: &Client, subject: &Subject) -> Result<Option<String>, Error> {
    if subject.key.is_empty() || subject.key.ends_with('/') {
        return Ok(None);
    }

    // Such keys sort before and after those below the key.
    let [exact, below] = to_ranges(subject);
    let before = (format!("{}\0", subject.key).into(), below.key);
    let after = (below.range_end, prefix_end(&exact.key));
    for (key, range_end) in [before, after] {
        let request = RangeRequest {
            key,
            range_end,
            keys_only: true,
            limit: 1,
            ..RangeRequest::default()
        };
        if let Some(found) = client.call(&request).await?.kvs.first() {
            return Ok(Some(String::from_utf8_lossy(&found.key).into_owned()));
        }
    }
    Ok(None)
}

/// Converts a v3 revision to `u64`, the type that hooks use for both indices and revisions. A
/// negative revision becomes 0.
pub fn to_index(revision: i64) -> u64 {
    revision.try_into().unwrap_or(0)
}

/// Chooses the key range to read, according to the user's permissions. The returned `Coverage` says
/// which of the watched keys the range includes.
///
/// A lack of permission is not an error here, so reading the returned range can still be denied.
async fn find_range(client: &Client, subject: &Subject) -> Result<(RangeRequest, Coverage), Error> {
    let [exact, below] = to_ranges(subject);
    if !subject.recursive {
        return Ok((exact, Coverage::Whole));
    }

    // Prefer a single range that covers both the key and its descendants. For `/a`, that range also
    // contains siblings such as `/a-b`, so the user needs permission to read those too.
    let whole = RangeRequest {
        key: exact.key.clone(),
        ..below.clone()
    };
    if may_read(client, &whole).await? {
        return Ok((whole, Coverage::Whole));
    }

    // The user cannot read the combined range, so choose one part. Return the key's own range if it
    // is the only readable part. Otherwise, return the range of the descendants.
    Ok(
        match (
            may_read(client, &below).await?,
            may_read(client, &exact).await?,
        ) {
            (_, false) => (below, Coverage::Prefix),
            (true, true) => (below, Coverage::Below),
            (false, true) => (exact, Coverage::Own),
        },
    )
}

/// Returns two range requests: one for exactly the watched key, and one for its descendants.
fn to_ranges(subject: &Subject) -> [RangeRequest; 2] {
    let prefix = format!("{}/", subject.key.trim_end_matches('/'));
    let exact = RangeRequest {
        key: subject.key.clone().into(),
        ..RangeRequest::default()
    };
    let below = RangeRequest {
        range_end: prefix_end(prefix.as_bytes()),
        key: prefix.into(),
        ..RangeRequest::default()
    };
    [exact, below]
}

async fn count(client: &Client, range: &RangeRequest) -> Result<i64, Error> {
    let request = RangeRequest {
        count_only: true,
        ..range.clone()
    };
    Ok(client.call(&request).await?.count)
}

async fn may_read(client: &Client, range: &RangeRequest) -> Result<bool, Error> {
    match count(client, range).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_permission_denied() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Waits until the user's permission to read the watched keys differs from `known`, and then
/// returns an error that ends the watch.
async fn wait_for_permission_change(
    client: Arc<Client>,
    subject: Subject,
    known: Coverage,
) -> Error {
    // Poll, because the server does not notify a watch of new permissions.
    loop {
        tokio::time::sleep(RECHECK_AFTER).await;
        match find_range(&client, &subject).await {
            Ok((_, coverage)) if coverage != known => {
                return Error::Status {
                    code: tonic::Code::Unavailable,
                    message: String::from("the permissions of the user have changed"),
                };
            }
            // Stop polling and never return, because the user already has enough permissions.
            Ok(_) if !known.is_partial() => return std::future::pending().await,
            Ok(_) | Err(_) => {}
        }
    }
}

/// A watch on a hook's v3 keys, limited to the range that the hook's user is allowed to read. That
/// range is determined in the `Starting` state.
pub enum RangeWatch {
    Starting(BoxFuture<'static, Result<Self, Error>>),
    Running(Box<RunningWatch>),
    Failed(Error),
}

/// A v3 watch on a hook's keys. It covers only the keys that the hook's user may read.
pub struct RunningWatch {
    client: Arc<Client>,
    subject: Subject,
    watch: Watch,
    pub coverage: Coverage,
    /// A future that returns an error once the user's read permissions no longer match `coverage`.
    /// The error ends the watch, because a running watch cannot change its key range.
    outdated: BoxFuture<'static, Error>,
}

impl RunningWatch {
    pub fn is_continuous(&self) -> bool {
        self.watch.is_continuous() && !self.coverage.is_partial()
    }

    async fn next(&mut self) -> Result<WatchEvent, Error> {
        let event = tokio::select! {
            event = self.watch.next() => event?,
            error = &mut self.outdated => return Err(error),
        };

        // If the user cannot read all of the hook's keys, poll for permission changes. The watch's
        // range is fixed, even across reconnects, so it would miss keys that become readable.
        //
        // Being allowed to read `key/...` but not `key` itself (`Coverage::Prefix`) is normal.
        // Instead of polling in that case, check once each time the watch resumes.
        let is_resumed_prefix = self.coverage == Coverage::Prefix && self.is_continuous();
        let may_widen = self.coverage.is_partial() || is_resumed_prefix;
        if may_widen && matches!(event, WatchEvent::Established { .. }) {
            let client = Arc::clone(&self.client);
            self.outdated = Box::pin(wait_for_permission_change(
                client,
                self.subject.clone(),
                self.coverage,
            ));
        }
        Ok(event)
    }
}

impl RangeWatch {
    /// Creates a watch from revision `since`, where 0 means from now. It connects on the first call to [`Self::next`].
    pub fn new(client: Arc<Client>, subject: Subject, since: u64, prev_kv: bool) -> Self {
        Self::Starting(Box::pin(async move {
            let (range, coverage) = find_range(&client, &subject).await?;
            let request = WatchCreateRequest {
                key: range.key,
                range_end: range.range_end,
                start_revision: since.try_into().unwrap_or(i64::MAX),
                prev_kv,
                ..WatchCreateRequest::default()
            };

            let start = if since == 0 {
                Watch::start
            } else {
                Watch::resume
            };
            Ok(Self::Running(Box::new(RunningWatch {
                watch: start(Arc::clone(&client), request),
                client,
                subject,
                coverage,
                outdated: Box::pin(std::future::pending()),
            })))
        }))
    }

    /// Waits for the next watch event, connecting first if necessary. Cancel safe.
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        loop {
            *self = match self {
                Self::Starting(starting) => starting.await.unwrap_or_else(Self::Failed),
                Self::Running(running) => match running.next().await {
                    Ok(event) => return Ok(event),
                    Err(error) => Self::Failed(error),
                },
                Self::Failed(error) => return Err(error.clone()),
            };
        }
    }
}
