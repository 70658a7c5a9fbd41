//! Sets of key prefixes. The prefix `/s` covers the keys that begin with `/s/`. The empty prefix covers all keys below `/`.

/// A set of non-overlapping prefixes, in which a lookup is one binary search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PrefixSet {
    /// The prefixes in sorted order, each with a trailing slash.
    starts: Vec<String>,
}

/// Returns whether `key` is `prefix` or a key below it. Only whole components match, so `/ab` is
/// not below `/a`.
pub(super) fn is_at_or_below(key: &[u8], prefix: &str) -> bool {
    (key.strip_prefix(prefix.as_bytes())).is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
}

/// Returns the ancestors of `key`, longest first and without the root: `/a/b` and `/a` for `/a/b/c`.
pub(super) fn list_ancestors(key: &str) -> impl Iterator<Item = &str> {
    let ancestors = key.rmatch_indices('/').map(|(end, _)| &key[..end]);
    ancestors.filter(|ancestor| !ancestor.is_empty())
}

/// Returns a prefix for display: the empty prefix is shown as `/`.
pub(super) fn to_shown(prefix: &str) -> &str {
    if prefix.is_empty() { "/" } else { prefix }
}

impl PrefixSet {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &str> {
        self.starts.iter().map(|start| &start[..start.len() - 1])
    }

    /// Returns the prefix in the set that covers `key`.
    pub(super) fn find(&self, key: &[u8]) -> Option<&str> {
        let start = self.starts[..self.count_up_to(key)].last()?;
        (key.starts_with(start.as_bytes())).then(|| &start[..start.len() - 1])
    }

    /// Returns the prefix in the set that equals or encloses `prefix`.
    pub(super) fn find_enclosing(&self, prefix: &str) -> Option<&str> {
        self.find(format!("{prefix}/").as_bytes())
    }

    /// Returns the first prefix in the set that sorts after `key`. The result ends with a slash.
    pub(super) fn find_start_after(&self, key: &[u8]) -> Option<&[u8]> {
        self.starts.get(self.count_up_to(key)).map(String::as_bytes)
    }

    /// Adds `prefix` to the set, and removes the prefixes below it. Returns false without a change
    /// if the set already has `prefix` or one of its ancestors.
    pub(super) fn insert(&mut self, prefix: &str) -> bool {
        if self.find_enclosing(prefix).is_some() {
            return false;
        }

        self.remove_within(prefix);
        let start = format!("{prefix}/");
        let position = self.count_up_to(start.as_bytes());
        self.starts.insert(position, start);
        true
    }

    /// Removes a prefix and the prefixes nested in it. Returns whether anything was removed.
    pub(super) fn remove_within(&mut self, prefix: &str) -> bool {
        let outer = format!("{prefix}/");
        let first = self.starts.partition_point(|start| *start < outer);
        let count = self.starts[first..].partition_point(|start| start.starts_with(&outer));
        self.starts.drain(first..first + count);
        count > 0
    }

    fn count_up_to(&self, key: &[u8]) -> usize {
        self.starts.partition_point(|start| start.as_bytes() <= key)
    }
}
