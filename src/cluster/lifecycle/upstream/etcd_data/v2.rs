//! The entries of etcd's log that change its v2 store: requests of the v2 API, and changes of the members.
//!
//! Clients' keys are below `/1`, the users of the v2 API below `/2`, and the members below `/0`.

use std::collections::BTreeSet;

use jiff::Timestamp;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tracing::warn;

use oxetcd_base::util::lossy::lossy;
use oxetcd_client::clean_key;

use super::message::{ConfChange, V2Request, WrappedV2};
use super::tree::{Change, Condition, Tree, Write};
use crate::upstream::etcd3::log::Entry;
use crate::upstream::etcd3::parse_version;

/// The directory of the clients' keys.
pub(crate) const CLIENT_KEYS: &str = "/1";

/// The key of the cluster's version.
const VERSION_KEY: &str = "/0/version";

/// The methods of requests.
const METHODS: [&str; 5] = ["DELETE", "POST", "PUT", "QGET", "SYNC"];

/// The kinds of changes of the members; the others add one.
const REMOVE: u64 = 1;
const UPDATE: u64 = 2;

/// A member of etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Member {
    pub(crate) id: u64,
    /// Empty if it has never started.
    pub(crate) name: String,
    pub(crate) peer_urls: Vec<String>,
    pub(crate) is_learner: bool,
}

/// The JSON of a member's `raftAttributes` and `attributes`, and of a change of the members.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Attributes {
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    is_learner: bool,
    is_promote: bool,
}

/// The evidence of which learners etcd has accepted. The log also has the refused ones.
#[derive(Default)]
pub(crate) struct Admissions {
    /// The last entry that the database contains.
    pub(super) applied: u64,
    pub(super) member_ids: BTreeSet<u64>,
    /// Whether etcd takes its members from the database, as from 3.6 on.
    pub(super) is_authoritative: bool,
    /// The option `max-learners`, if it is known. It decides the entries after `applied`, as at a restart of etcd 3.6.
    pub(super) learners_max: Option<u64>,
}

impl Admissions {
    /// Returns whether etcd had room for the learner `id` at the entry `index`, which follows the state in `tree`.
    fn has_room(&self, id: u64, index: u64, tree: &Tree) -> bool {
        if self.member_ids.contains(&id) {
            return true;
        }
        let learners = tree.members().iter().filter(|one| one.is_learner).count() as u64;
        let limit = self.learners_max.filter(|_| tree.version() >= Some((3, 6)));
        match limit {
            _ if index <= self.applied && (self.is_authoritative || limit.is_some()) => false,
            Some(limit) if learners >= limit => {
                warn!(
                    "the learner {id:x} at the end of etcd's log is left out, since max-learners is {limit}"
                );
                false
            }
            Some(_) => true,
            None => learners == 0,
        }
    }
}

impl Tree {
    /// Applies the entries since the snapshot, all by the rules of the last cluster version: an upgraded etcd has replayed the
    /// earlier ones by its own rules too, and has checked later conditions against that result.
    ///
    /// etcd compares names and values as bytes, so they are widened meanwhile, and become text only at the end. Returns the
    /// keys that are then the text of two different names.
    #[must_use]
    pub(crate) fn apply_entries(
        &mut self,
        entries: &[Entry],
        admissions: &Admissions,
    ) -> Vec<String> {
        let mut requests = entries.iter().rev().filter_map(find_request);
        let last = requests.find(|it| it.method == b"PUT" && it.path == VERSION_KEY.as_bytes());
        let version = last.map_or_else(|| self.version(), |it| parse_version(&widen(&it.value)));
        self.pads_names = version >= Some((2, 2));
        self.refuses_directory_updates = version >= Some((3, 5));
        self.recode(|text| widen(text.as_bytes()));
        for entry in entries {
            if entry.kind != 0 {
                self.change_members(entry, admissions);
            } else if let Some(request) = find_request(entry)
                && !self.is_ignored(&request)
                && let Some(change) = to_change(&request)
            {
                self.apply(change);
            }
        }
        self.recode(to_text)
    }

    /// Returns whether a request would change a root directory, which is read-only, or is the late announcement of a removed member.
    fn is_ignored(&self, request: &V2Request) -> bool {
        let key = clean_key(&widen(&request.path));
        let is_root = key == "/0" || key == CLIENT_KEYS;
        let announcer = key
            .strip_prefix("/0/members/")
            .and_then(|rest| u64::from_str_radix(rest.strip_suffix("/attributes")?, 16).ok());
        is_root && request.method != b"POST" || announcer.is_some_and(|id| self.is_removed(id))
    }

    /// Returns the text of the cluster's version; none before the members have agreed on one.
    pub(crate) fn version_text(&self) -> Option<&str> {
        self.value(VERSION_KEY)
    }

    /// Returns the major and minor number of that version.
    pub(super) fn version(&self) -> Option<(u32, u32)> {
        parse_version(self.version_text()?)
    }

    /// Returns whether the v2 API's own authentication is enabled.
    pub(super) fn has_authentication(&self) -> bool {
        self.value("/2/enabled") == Some("true")
    }

    /// Returns the members.
    pub(super) fn members(&self) -> Vec<Member> {
        let to_member = |key: &String| {
            let directory = key.strip_suffix("/raftAttributes")?;
            let id = u64::from_str_radix(directory.rsplit('/').next()?, 16).ok()?;
            let read = |key: &str| serde_json::from_str::<Attributes>(self.value(key)?).ok();
            let (raft, published) = (read(key)?, read(&format!("{directory}/attributes")));
            Some(Member {
                id,
                name: published.unwrap_or_default().name,
                peer_urls: raft.peer_urls.unwrap_or_default(),
                is_learner: raft.is_learner,
            })
        };
        self.below("/0/members").filter_map(to_member).collect()
    }

    /// Returns whether the member with this id was removed.
    pub(super) fn is_removed(&self, id: u64) -> bool {
        self.nodes.contains_key(&removed_key(id))
    }

    /// Applies a change of the members, unless etcd refuses it.
    fn change_members(&mut self, entry: &Entry, admissions: &Admissions) {
        let Ok(change) = ConfChange::decode(&entry.data[..]) else {
            return;
        };
        let (id, members) = (change.node_id, self.members());
        let asked: Attributes = serde_json::from_str(&widen(&change.context)).unwrap_or_default();
        let urls = asked.peer_urls.unwrap_or_default();
        let (own, others): (Vec<_>, Vec<_>) = members.into_iter().partition(|one| one.id == id);
        let mut taken = others.iter().flat_map(|other| &other.peer_urls);
        let is_free = !taken.any(|url| urls.contains(url));
        let has_room = !asked.is_learner || admissions.has_room(id, entry.index, self);
        let directory = format!("/0/members/{id:x}");
        let write = |peer_urls, is_learner| {
            let attributes = Attributes {
                peer_urls: Some(peer_urls),
                is_learner,
                ..Attributes::default()
            };
            Write {
                key: format!("{directory}/raftAttributes"),
                value: serde_json::to_string(&attributes).unwrap_or_default(),
                ..Write::default()
            }
        };
        match (change.kind, own.into_iter().next()) {
            _ if self.is_removed(id) => {}
            (REMOVE, Some(_)) => {
                self.apply(Change::Delete {
                    key: directory,
                    directory: true,
                    recursive: true,
                });
                self.apply(Change::Create(Write {
                    key: removed_key(id),
                    ..Write::default()
                }));
            }
            (UPDATE, Some(own)) if is_free => {
                self.apply(Change::Update(write(urls, own.is_learner)))
            }
            (REMOVE | UPDATE, _) => {}
            (_, Some(own)) if asked.is_promote && own.is_learner => {
                self.apply(Change::Update(write(own.peer_urls, false)));
            }
            (_, None) if !asked.is_promote && is_free && has_room => {
                self.apply(Change::Create(write(urls, asked.is_learner)));
            }
            (_, Some(_) | None) => {}
        }
    }
}

/// Returns whether an entry is a request of the v3 API. A new leader's first entry is empty.
pub(crate) fn is_v3_request(entry: &Entry) -> bool {
    entry.kind == 0 && !entry.data.is_empty() && find_request(entry).is_none()
}

/// Describes a key that [`Tree::apply_entries`] has returned.
pub(crate) fn describe_clash(key: &str) -> String {
    let key = key.trim_prefix(CLIENT_KEYS);
    format!("two v2 keys have names that are not UTF-8, and both become {key:?}")
}

/// Returns one character for each byte, which loses nothing.
fn widen(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

/// Undoes [`widen`], and replaces each byte that is not UTF-8, as etcd does in its responses and snapshots.
fn to_text(widened: &str) -> String {
    let narrow = |character| u8::try_from(character).unwrap_or(u8::MAX);
    let bytes: Vec<u8> = widened.chars().map(narrow).collect();
    lossy(&bytes).into_owned()
}

fn removed_key(id: u64) -> String {
    format!("/0/removed_members/{id:x}")
}

/// Returns the request of the v2 API in an entry: the whole entry, or in etcd 3 also a field of it.
fn find_request(entry: &Entry) -> Option<V2Request> {
    let is_known = |request: &V2Request| {
        METHODS
            .iter()
            .any(|known| known.as_bytes() == request.method)
    };
    let data = &entry.data[..];
    let whole = V2Request::decode(data).ok().filter(is_known);
    whole.or_else(|| to_v2_request(WrappedV2::decode(data).ok()?).filter(is_known))
}

/// Unwraps a request. etcd 3.6 has requests of their own for the cluster version and for names, which earlier ones put as v2 keys.
fn to_v2_request(wrapped: WrappedV2) -> Option<V2Request> {
    let (path, value) = if let Some(version) = wrapped.cluster_version {
        (VERSION_KEY.to_owned(), version.text)
    } else if let Some(published) = wrapped.member_name {
        let attributes = Attributes {
            name: to_text(&widen(&published.name?.text)),
            ..Attributes::default()
        };
        let path = format!("/0/members/{:x}/attributes", published.member);
        (path, serde_json::to_vec(&attributes).ok()?)
    } else {
        return wrapped.v2;
    };
    Some(V2Request {
        method: b"PUT".to_vec(),
        path: path.into_bytes(),
        value,
        ..V2Request::default()
    })
}

/// Returns the change that a request makes; none if it only reads.
fn to_change(request: &V2Request) -> Option<Change> {
    let time = |nanoseconds: i64| Timestamp::from_nanosecond(nanoseconds.into()).ok();
    let condition = Condition {
        value: widen(&request.prev_value),
        index: request.prev_index,
    };
    let write = Write {
        key: widen(&request.path),
        value: widen(&request.value),
        directory: request.dir,
        expires: time(request.expiration).filter(|_| request.expiration != 0),
        keeps_value: request.refresh,
    };
    let compares = condition.index > 0 || !condition.value.is_empty();
    Some(match widen(&request.method).as_str() {
        "POST" => Change::CreateInOrder(write),
        "PUT" => match request.prev_exist {
            Some(false) => Change::Create(write),
            Some(true) | None if compares => Change::CompareAndSwap(write, condition),
            Some(true) => Change::Update(write),
            None => Change::Set(write),
        },
        "DELETE" if compares => Change::CompareAndDelete(write.key, condition),
        "DELETE" => Change::Delete {
            key: write.key,
            directory: write.directory,
            recursive: request.recursive,
        },
        "SYNC" => Change::Expire(time(request.time)?),
        _ => return None,
    })
}
