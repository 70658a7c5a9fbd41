//! The grants that a refused command lacks, for a caller whose role comes from its certificate, as on a worker.

use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use tokio::time::timeout;

use oxetcd_base::access::ranges::KeyRange;
use oxetcd_base::api::Api;
use oxetcd_base::proto::{OpRequest, RangeRequest, TxnRequest};
use oxetcd_client::v3::prefix_end;
use oxetcd_client::{Client, Request};
use oxetcd_hookfile::schema::probe::quote_for_shell;

use crate::frame::notation::ZERO;

/// The endpoint that tells a caller the role of its certificate.
const STATUS_PATH: &str = "/mod/dashboard/status";

/// The timeout for all requests that a hint needs.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A host is shown only the prefixes of hooks that it may read, so there may be others.
const WRITE_CAUTION: &str = "if hosts take hooks from v3 keys, never grant write access to those keys, because hooks run as root";

/// A host may not read its own role, and so cannot know its earlier grants.
const READ_CAUTION: &str = "if the role may already write exactly these keys, grant readwrite, because read would replace that right";

/// The right to a key, or to a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    may_write: bool,
    key: Bytes,
    range_end: Bytes,
}

impl Grant {
    pub(super) fn read(key: &Bytes, range_end: &Bytes) -> Self {
        Self {
            may_write: false,
            key: key.clone(),
            range_end: range_end.clone(),
        }
    }

    /// Creates the right to write. It includes reading, because a grant replaces an earlier one for the same keys.
    pub(super) fn write(key: &Bytes, range_end: &Bytes) -> Self {
        Self {
            may_write: true,
            ..Self::read(key, range_end)
        }
    }

    /// Returns the arguments of `role grant-permission` after the role, unless the keys cannot be typed.
    fn to_arguments(&self) -> Option<String> {
        let to_word = |key: &Bytes| {
            let text = str::from_utf8(key).ok()?;
            let is_typable = !text.starts_with('-') && !text.contains(char::is_control);
            is_typable.then(|| quote_for_shell(text))
        };

        let kind = if self.may_write { "readwrite" } else { "read" };
        let start = format!("{kind} {}", to_word(&self.key)?);
        Some(if self.range_end.is_empty() {
            start
        } else if self.range_end == ZERO {
            format!("{start} --from-key")
        } else if self.range_end == prefix_end(&self.key) {
            format!("{start} --prefix")
        } else {
            format!("{start} {}", to_word(&self.range_end)?)
        })
    }

    /// Returns whether this grant allows writing a key below `prefix`.
    fn may_write_below(&self, prefix: &str) -> bool {
        let directory = format!("{}/", prefix.trim_end_matches('/')).into_bytes();
        let range = KeyRange {
            key: self.key.clone(),
            end: self.range_end.clone(),
        };
        self.may_write && (self.key.starts_with(&directory) || range.contains(&directory))
    }

    async fn is_readable(&self, client: &Client) -> bool {
        let request = RangeRequest {
            key: self.key.clone(),
            range_end: self.range_end.clone(),
            count_only: true,
            ..RangeRequest::default()
        };
        client.call(&request).await.is_ok()
    }
}

/// Lists the rights that a transaction needs, with those to read first, so that none of them replaces a right to write.
pub(super) fn list_for_txn(request: &TxnRequest) -> Vec<Grant> {
    let compared = request.compare.iter();
    let mut grants = Vec::from_iter(compared.map(|test| Grant::read(&test.key, &test.range_end)));

    for operation in request.success.iter().chain(&request.failure) {
        let grant = match &operation.request {
            Some(OpRequest::RequestRange(get)) => Grant::read(&get.key, &get.range_end),
            Some(OpRequest::RequestPut(put)) => Grant::write(&put.key, &Bytes::new()),
            Some(OpRequest::RequestDeleteRange(del)) => Grant::write(&del.key, &del.range_end),
            Some(OpRequest::RequestTxn(_)) | None => continue,
        };
        if !grants.contains(&grant) {
            grants.push(grant);
        }
    }

    grants.sort_by_key(|grant| grant.may_write);
    grants
}

/// Returns a hint with the commands that give `grants` to the role of the caller's certificate, if it has one.
pub(super) async fn suggest(client: &Client, grants: &[Grant]) -> Option<String> {
    let suggesting = async {
        let answer = client.send(&Request::page(STATUS_PATH)).await.ok()?;
        let status: Value = serde_json::from_slice(&answer.body).ok()?;
        let role = quote_for_shell(status["certificate"]["role"].as_str()?);

        let groups = client.fetch_hook_groups().await.unwrap_or_default();
        for group in groups.iter().filter(|group| group.api == Api::V3) {
            let prefix = &group.prefix;
            if grants.iter().any(|grant| grant.may_write_below(prefix)) {
                return Some(format!(
                    "hint: the role {role} must not write below {prefix}, because hosts run the hooks there as root; write them on a member"
                ));
            }
        }

        let mut commands = Vec::new();
        let mut cautions = Vec::new();
        for grant in grants {
            if grant.may_write || !grant.is_readable(client).await {
                let arguments = grant.to_arguments()?;
                commands.push(format!(
                    "  etcdctl role grant-permission {role} {arguments}"
                ));
                cautions.push(if grant.may_write {
                    WRITE_CAUTION
                } else {
                    READ_CAUTION
                });
            }
        }
        if commands.is_empty() {
            return None;
        }

        cautions.dedup();
        Some(format!(
            "hint: this host has the role {role}; to allow this on all hosts with that role, run as root on a member:\n{}\nhint: {}",
            commands.join("\n"),
            cautions.join("\nhint: ")
        ))
    };
    timeout(TIMEOUT, suggesting).await.ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_grant_that_reaches_below_a_prefix_endangers_its_hooks() {
        for (key, range_end, expected) in [
            ("/hooks/all/web", "", true),
            ("/hooks/", "/hooks0", true),
            ("/a", "\0", true),
            ("/hooks/all", "", false),
            ("/hooks/allowed", "", false),
            ("/a", "/hooks/all/", false),
        ] {
            let (key, range_end) = (Bytes::from(key), Bytes::from(range_end));
            let write = Grant::write(&key, &range_end);
            assert_eq!(write.may_write_below("/hooks/all"), expected, "{write:?}");
            assert!(!Grant::read(&key, &range_end).may_write_below("/hooks/all"));
        }
    }

    #[test]
    fn a_grant_has_the_range_of_its_command() {
        for (key, range_end, expected) in [
            ("foo", "", Some("read foo")),
            ("web", "wec", Some("read web --prefix")),
            ("b", "\0", Some("read b --from-key")),
            ("foo", "foo3", Some("read foo foo3")),
            ("a b", "{", Some("read 'a b' '{'")),
            ("\0", "\0", None),
            ("-a", "", None),
        ] {
            let grant = Grant::read(&Bytes::from(key), &Bytes::from(range_end));
            assert_eq!(grant.to_arguments().as_deref(), expected);
        }
    }
}
