//! Reading a range: filters, sorting and limits.

use std::cmp::Ordering;
use std::sync::Arc;

use oxetcd_base::access::ranges::KeyRange;

use super::keyspace::Versions;
use super::{KeyValue, Revision};

/// Number of keys above which a range counts as large. A large range is read on a separate thread,
/// so that it does not delay other requests.
pub(super) const LONG_KEYS: usize = 500;

/// A request to read a range of keys. A limit or revision of 0 means that the field is unset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Range {
    pub range: KeyRange,
    pub limit: i64,
    /// The revision to read at, or 0 for the current revision.
    pub revision: Revision,
    pub sort_order: SortOrder,
    pub sort_target: SortTarget,
    /// Whether a possibly stale read from the member's local state is acceptable.
    pub serializable: bool,
    pub keys_only: bool,
    pub count_only: bool,
    pub min_mod_revision: Revision,
    pub max_mod_revision: Revision,
    pub min_create_revision: Revision,
    pub max_create_revision: Revision,
}

/// The sort direction of a range read's results. With `None`, they are sorted in ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum SortOrder {
    #[default]
    None,
    Ascend,
    Descend,
}

impl SortOrder {
    /// All sort orders, indexed by their values in etcd's API.
    pub(crate) const ALL: [Self; 3] = [Self::None, Self::Ascend, Self::Descend];
}

/// The field to sort by. Ties stay in key order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum SortTarget {
    #[default]
    Key,
    Version,
    Create,
    Mod,
    Value,
}

impl SortTarget {
    /// All sort targets, indexed by their values in etcd's API.
    pub(crate) const ALL: [Self; 5] = [
        Self::Key,
        Self::Version,
        Self::Create,
        Self::Mod,
        Self::Value,
    ];

    fn compare(self, left: &KeyValue, right: &KeyValue) -> Ordering {
        match self {
            Self::Key => left.key.cmp(&right.key),
            Self::Version => left.version.cmp(&right.version),
            Self::Create => left.create_revision.cmp(&right.create_revision),
            Self::Mod => left.mod_revision.cmp(&right.mod_revision),
            Self::Value => left.value.cmp(&right.value),
        }
    }
}

/// A range request, paired with a snapshot of the keyspace. The Raft driver only creates this view,
/// which is cheap. The expensive read happens later, on the caller's thread.
#[derive(Clone, Debug)]
pub struct RangeView {
    pub(super) versions: Versions,
    pub request: Range,
    /// The keyspace's revision when this view was taken, even if `request` reads an older revision.
    pub revision: Revision,
}

/// The keys that a v3 range read found, after its filters and limit were applied.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RangeResult {
    /// The matching key-value pairs. Values are included even for a `keys_only` request, and are
    /// removed when the response is built.
    pub kvs: Vec<Arc<KeyValue>>,
    /// Whether more keys matched than the limit allowed.
    pub more: bool,
    /// The number of keys in the range, regardless of limit and filters.
    pub count: usize,
}

impl RangeView {
    /// Returns whether the range has so many keys that reading it would delay other requests.
    pub(super) fn is_long(&self) -> bool {
        let Range {
            range, revision, ..
        } = &self.request;
        !range.end.is_empty() && self.versions.has_more_than(range, *revision > 0, LONG_KEYS)
    }

    /// Reads the range at the requested revision, and applies the filters, sorting and limit.
    pub fn read(&self) -> RangeResult {
        let request = &self.request;
        if request.revision > 0 {
            request.select(self.versions.at(&request.range, request.revision))
        } else {
            request.select(self.versions.current(&request.range))
        }
    }
}

impl Range {
    /// Returns whether it selects keys by their revisions.
    pub fn has_filter(&self) -> bool {
        [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ] != [0; 4]
    }

    /// Returns whether it asks for the keys in ascending order.
    pub fn is_in_key_order(&self) -> bool {
        self.sort_target == SortTarget::Key && self.sort_order != SortOrder::Descend
    }

    fn select<'a>(&self, found: impl Iterator<Item = &'a Arc<KeyValue>>) -> RangeResult {
        let limit = usize::try_from(self.limit).ok().filter(|limit| *limit > 0);
        let limit = limit.unwrap_or(usize::MAX);

        let has_filter = self.has_filter();
        let is_key_order = self.is_in_key_order();
        // If the request has neither `sort_order` nor a revision filter, apply the limit before
        // sorting the keys by `sort_target`, as etcd does.
        let wanted = if self.count_only {
            0
        } else if is_key_order || self.sort_order == SortOrder::None && !has_filter {
            // Collect one key beyond the limit, to tell whether the response must set `more`.
            limit.saturating_add(1)
        } else {
            usize::MAX
        };

        let mut kvs = Vec::new();
        let mut count = 0;
        for version in found {
            count += 1;
            if kvs.len() < wanted && self.passes_filters(version) {
                kvs.push(version.clone());
            }
        }

        if self.sort_order == SortOrder::Descend {
            kvs.sort_by(|left, right| self.sort_target.compare(right, left));
        } else if !is_key_order {
            kvs.sort_by(|left, right| self.sort_target.compare(left, right));
        }

        let more = kvs.len() > limit;
        kvs.truncate(limit);
        RangeResult { kvs, more, count }
    }

    fn passes_filters(&self, version: &KeyValue) -> bool {
        let is_within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
        is_within(
            version.mod_revision,
            self.min_mod_revision,
            self.max_mod_revision,
        ) && is_within(
            version.create_revision,
            self.min_create_revision,
            self.max_create_revision,
        )
    }
}
