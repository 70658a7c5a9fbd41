//! Finds the secrets from which a hook's files are made. `record::access` then protects those files,
//! and the secrets are masked in the output of the hook's commands.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde_json::json;
use tokio::time::timeout;

use oxetcd_base::api::Api;
use oxetcd_base::proto::RangeRequest;
use oxetcd_base::secrecy::is_secret;
use oxetcd_base::util::digest::digest;
use oxetcd_base::yaml::read::read_first;
use oxetcd_client::{Client, Get, HistoryError, RecordError};
use oxetcd_fleet::history::{HistoryPage, HistoryQuery};
use oxetcd_fleet::masking::Secrets;
use oxetcd_hookfile::render::PrepareError;
use oxetcd_hookfile::schema::path_item::PathKind;
use oxetcd_hookfile::schema::template::TemplateText;
use oxetcd_hookfile::wanted::{Rendered, Secret};
use oxetcd_template::usage::KeyUsage;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::{Tree, clean, list_enclosing};

use crate::hook::plan::state::{FileSource, StatePlan};
use crate::hook::record::access::{Coverage, is_written, lacks_mode, read_coverage};
use crate::hook::record::state_file::RenderRecord;

/// The longest wait for the cluster's list of secret keys. All hooks of a host may ask at once.
const QUERY_TIMEOUT: Duration = Duration::from_secs(15);

/// For each key of a hook, the secret keys and prefixes that overlap with it.
pub(super) type FetchedMarks = Vec<Result<BTreeSet<String>, PrepareError>>;

/// Fetches the marks that [`list_secrets`] needs.
///
/// An earlier answer cannot be reused, because a key is marked just before its secret value is
/// written, and no watch reports a mark.
pub(super) async fn fetch_hook_marks(
    plan: &StatePlan,
    tree: &Tree,
    client: &Client,
) -> FetchedMarks {
    if !tree.is_oxetcd || plan.is_service() || !plan.has_templates() {
        return Vec::new();
    }

    let subjects = plan.subjects();
    let fetching = subjects.iter().map(|subject| {
        let find_unmarked = move |marks: &BTreeSet<String>| {
            let mut nodes = tree.below(&clean(&subject.key)).into_iter();
            let node = nodes.find(|node| node.has_value() && !is_marked(&node.key, marks))?;
            Some(node.stored_key().to_owned())
        };
        fetch_marks(client, subject, find_unmarked)
    });
    join_all(fetching).await
}

/// Returns the secrets in a hand-written hook's files, and fills in those of each of `files`.
/// `usages` belongs to the templates, which come first in `files`.
///
/// # Errors
///
/// [`PrepareError::Lost`] if a file without `mode` has new content, and the cluster does not say
/// which keys are secret.
pub(super) async fn list_secrets(
    plan: &StatePlan,
    tree: &Tree,
    client: &Client,
    fetched: FetchedMarks,
    usages: &[KeyUsage],
    files: &mut [Rendered],
) -> Result<Secrets, PrepareError> {
    let mut masked = Secrets::default();
    if files.is_empty() {
        return Ok(masked);
    }

    let mut marks = BTreeSet::new();
    let mut is_unanswered = false;
    for result in fetched {
        match result {
            Ok(fetched) => marks.extend(fetched),
            Err(error) if has_new_content(plan, files) => return Err(error),
            // A lost file must be restored even while the cluster has no quorum.
            Err(_) => is_unanswered = true,
        }
    }

    let record = RenderRecord::peek(&plan.state);
    let is_same_cluster = record.cluster.is_some() && record.cluster == tree.cluster;
    let coverage = read_coverage(plan);

    for (position, file) in files.iter_mut().enumerate() {
        let source = find_source_key(plan, file);
        let read = usages
            .get(position)
            .into_iter()
            .flat_map(|usage| &usage.values);
        // Without the marks, any value of a new file may be a secret.
        let masks_all = is_unanswered && !is_written(&record, file);
        let may_have_old_secrets = is_same_cluster
            && lacks_mode(file)
            && record.files.contains_key(&file.dest)
            && !is_written(&record, file);

        for key in read.chain(&source) {
            let Some(node) = tree.find(key) else {
                continue;
            };
            let Some(value) = node.bytes() else {
                continue;
            };
            let has_mark = is_marked(key, &marks);
            let has_secret = is_secret(key.as_bytes(), value, has_mark);
            if !has_secret && !masks_all {
                continue;
            }

            masked.add_key(node.stored_key());
            if is_public_pem(value) {
                continue;
            }
            add_mask(&mut masked, value);
            if !has_secret {
                continue;
            }

            let mut secret = Secret {
                key: node.stored_key().to_owned(),
                digest: digest([value]),
                value: Bytes::copy_from_slice(value),
                predates_upgrade: false,
            };
            let is_missing_from_record = match coverage {
                Coverage::Nothing => true,
                Coverage::SecretKeys => !is_secret(key.as_bytes(), b"", has_mark),
                Coverage::AllSecrets => false,
            };
            if may_have_old_secrets && is_missing_from_record {
                let modified = fetch_modified_index(client, plan.hook.api, &secret).await?;
                secret.predates_upgrade = modified.is_some_and(|index| index <= record.index);
            }
            file.secrets.push(secret);
        }
    }
    Ok(masked)
}

/// Masks `value`. If it is a mapping in JSON or YAML, as `vars` are, also masks each of its values.
fn add_mask(masked: &mut Secrets, value: &[u8]) {
    let mut add = |text: &str| masked.add_stored(json!({"text": text}).to_string().as_bytes());
    let Ok(text) = str::from_utf8(value) else {
        return;
    };
    add(text);

    let document = read_first(text).ok().map(|(root, _)| root);
    let mut nodes = Vec::from_iter(document.iter().filter(|node| node.is_map()));
    while let Some(node) = nodes.pop() {
        add(node.scalar().unwrap_or_default());
        nodes.extend(node.children());
    }
}

/// Fetches the index or revision at which the key of `secret` was last written. Returns `None` if
/// the key no longer has that value.
async fn fetch_modified_index(
    client: &Client,
    api: Api,
    secret: &Secret,
) -> Result<Option<u64>, PrepareError> {
    let fetching = async {
        match api {
            Api::V2 => {
                let request = Get::default().request(&secret.key);
                let response = client.send(&request).await.ok()?;
                if response.is_worth_failover() {
                    return None;
                }
                let text = String::from_utf8_lossy(&secret.value);
                let node = response.event().ok().map(|event| event.node);
                let same = node.filter(|node| node.value.as_deref() == Some(&*text));
                Some(same.map(|node| node.modified_index))
            }
            Api::V3 => {
                let range = RangeRequest {
                    key: secret.key.clone().into(),
                    serializable: true,
                    ..RangeRequest::default()
                };
                let stored = client.call(&range).await.ok()?.kvs.pop();
                let same = stored.filter(|stored| stored.value == secret.value);
                Some(same.map(|stored| stored.mod_revision.cast_unsigned()))
            }
        }
    };

    let answer = timeout(QUERY_TIMEOUT, Box::pin(fetching)).await;
    answer.ok().flatten().ok_or_else(|| {
        let key = &secret.key;
        PrepareError::Lost(format!("the cluster does not say when {key} was written"))
    })
}

/// Returns whether a value has only certificates or public keys, which often share a secret prefix
/// with their private key. Such a value makes no file private, because that would only lock out its readers.
pub fn is_public_pem(value: &[u8]) -> bool {
    let text = String::from_utf8_lossy(value);
    let mut blocks = text.split("-----BEGIN ").skip(1);
    text.starts_with("-----BEGIN ")
        && blocks.all(|block| block.starts_with("CERTIFICATE") || block.starts_with("PUBLIC KEY"))
}

fn has_new_content(plan: &StatePlan, files: &[Rendered]) -> bool {
    let record = RenderRecord::peek(&plan.state);
    files
        .iter()
        .any(|file| lacks_mode(file) && !is_written(&record, file))
}

/// Fetches the secret keys and prefixes that overlap with `subject`, normalized.
/// `find_unmarked` returns a key below `subject` that none of the given marks covers.
///
/// # Errors
///
/// The cluster does not say which keys are secret.
pub async fn fetch_marks(
    client: &Client,
    subject: &Subject,
    find_unmarked: impl FnOnce(&BTreeSet<String>) -> Option<String>,
) -> Result<BTreeSet<String>, PrepareError> {
    let Some(page) = fetch_page(client, subject.api, &subject.key).await? else {
        return Ok(BTreeSet::new());
    };
    let root = clean(&subject.key);
    let below = BTreeSet::from_iter(page.secret_below.iter().map(|mark| clean(mark)));

    // A role that may read only the keys below the root learns nothing about the root itself. Ask
    // about a key without a mark of its own then, which is secret only through a mark further up.
    let mut is_secret = page.is_secret;
    if is_secret.is_none()
        && let Some(key) = find_unmarked(&below)
    {
        let page = fetch_page(client, subject.api, &key).await?;
        is_secret = page.and_then(|page| page.is_secret);
    }

    Ok(if is_secret == Some(true) {
        BTreeSet::from([root])
    } else {
        below
    })
}

/// Returns whether one of `marks` covers the normalized `key`.
pub fn is_marked(key: &str, marks: &BTreeSet<String>) -> bool {
    list_enclosing(key).any(|path| marks.contains(path))
}

/// Asks the history about `key`, without listing any change. Returns `None` if there is no history.
async fn fetch_page(
    client: &Client,
    api: Api,
    key: &str,
) -> Result<Option<HistoryPage>, PrepareError> {
    // No change has the ID 0, so the member reads no record for this query.
    let query = HistoryQuery {
        id: Some(0),
        limit: Some(0),
        ..HistoryQuery::last_change_of(api, key)
    };
    let fetching = timeout(QUERY_TIMEOUT, Box::pin(client.fetch_history(&query)));

    let unanswered = |cause: &str| {
        PrepareError::Lost(format!(
            "the cluster does not say which keys are secret ({cause})"
        ))
    };
    match fetching.await.map_err(|_| unanswered("no response"))? {
        Ok(page) => Ok(Some(page)),
        // The server is not oxetcd, or a proxy lets only the keys pass.
        Err(HistoryError::Request(RecordError::Unsupported(_) | RecordError::Refused(_))) => {
            Ok(None)
        }
        Err(error) => Err(unanswered(&error.to_string())),
    }
}

/// Returns the normalized key that `file` is a copy of, or that holds its template.
fn find_source_key(plan: &StatePlan, file: &Rendered) -> Option<String> {
    let item = plan.find_item(&file.dest)?;
    match &item.source {
        FileSource::Template(TemplateText::Key(key)) | FileSource::Other(PathKind::Copy(key)) => {
            Some(clean(key))
        }
        FileSource::Other(PathKind::CopyDir(prefix)) => {
            let name = file.dest.strip_prefix(&item.dest).ok()?;
            Some(clean(&format!("{prefix}/{}", name.display())))
        }
        FileSource::Template(_) | FileSource::Other(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_covers_its_key_and_the_keys_below_it() {
        let marks = BTreeSet::from(["/a", "/b/c"].map(String::from));
        for key in ["/a", "/a/x/y", "/b/c", "/b/c/d"] {
            assert!(is_marked(key, &marks), "{key}");
        }
        for key in ["/", "/ab", "/b", "/b/cd"] {
            assert!(!is_marked(key, &marks), "{key}");
        }

        let root = BTreeSet::from([String::from("/")]);
        assert!(is_marked("/any/key", &root));
    }

    #[test]
    fn a_bundle_with_a_private_key_is_not_public() {
        let certificate = "-----BEGIN CERTIFICATE-----\nYQ==\n-----END CERTIFICATE-----\n";
        let bundle = format!("{certificate}-----BEGIN EC PRIVATE KEY-----\n");

        assert!(is_public_pem(certificate.repeat(2).as_bytes()));
        assert!(!is_public_pem(bundle.as_bytes()));
        assert!(!is_public_pem(b"password"));
    }
}
