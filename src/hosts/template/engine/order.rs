//! Sorts mappings by key, as release 0.3.0 did, so that an upgrade changes no rendered file. This
//! applies only to templates that use the default syntax without `strict`.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use minijinja::value::{Enumerator, Object, Value, ValueKind};

use super::findings::{self, MappingSource};

/// A cache that records whether a template's output depends on the order of mapping entries. Its
/// keys come from [`fingerprint`].
///
/// A hook that sorts mappings warns if the sorting changes its output. To detect that, it renders
/// the template again without sorting. The cache avoids repeating this second rendering, which is
/// slow for a large template.
pub type OrderVerdicts = BTreeMap<u64, bool>;

/// A template's mapping, sorted by key so that it renders as in release 0.3.0.
///
/// If sorting has changed the order, iterating over the mapping sets `Findings::reordered`. The
/// engine then renders the template again without sorting, and warns if the output differs.
#[derive(Debug)]
struct Sorted {
    pairs: Vec<(Value, Value)>,
    /// Where the mapping was defined. Set only if sorting changed its order.
    reordered: Option<MappingSource>,
}

impl Object for Sorted {
    fn get_value(self: &Arc<Self>, wanted: &Value) -> Option<Value> {
        let index = self
            .pairs
            .binary_search_by(|(key, _)| key.cmp(wanted))
            .ok()?;
        Some(self.pairs[index].1.clone())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        if let Some(source) = &self.reordered {
            let mut names = DefaultHasher::new();
            for (name, _) in &self.pairs {
                name.hash(&mut names);
            }

            findings::update(|findings| {
                findings.reordered_names.insert(names.finish());
                findings.reordered.get_or_insert_with(|| source.clone());
            });
        }

        let mapping = Arc::clone(self);
        let pairs = (0..self.pairs.len()).map(move |index| mapping.pairs[index].clone());
        Enumerator::RevKeyValueIter(Box::new(pairs))
    }

    fn enumerator_len(self: &Arc<Self>) -> Option<usize> {
        Some(self.pairs.len())
    }
}

/// Sorts the top level of a mapping, and returns any other value as it is.
pub(super) fn sort(value: Value, source: &MappingSource) -> Value {
    if value.kind() != ValueKind::Map || value.is_kwargs() {
        return value;
    }
    from_pairs(list_pairs(&value).collect(), source)
}

/// Builds a sorted mapping from pairs. If a key occurs more than once, its last value wins.
pub(super) fn from_pairs(mut pairs: Vec<(Value, Value)>, source: &MappingSource) -> Value {
    let mut reordered = None;
    if !pairs.is_sorted_by_key(|(key, _)| key) {
        pairs.sort_by(|(left, _), (right, _)| left.cmp(right));
        reordered = Some(source.clone());
    }

    pairs.dedup_by(|later, kept| {
        let is_duplicate = later.0 == kept.0;
        if is_duplicate {
            std::mem::swap(later, kept);
        }
        is_duplicate
    });
    Value::from_object(Sorted { pairs, reordered })
}

pub(super) fn list_pairs(mapping: &Value) -> impl Iterator<Item = (Value, Value)> + use<> {
    let pairs = mapping
        .as_object()
        .and_then(|object| object.try_iter_pairs());
    pairs.into_iter().flatten()
}

/// Runs `step`, whose result must not depend on the order of any mapping's entries.
///
/// Normally, iterating over a reordered mapping makes the engine render the template again, to see
/// whether the order affects the output. Iterating inside `step` does not trigger that check.
pub(super) fn ignore_listing<T>(step: impl FnOnce() -> T) -> T {
    let reordered = findings::update(|findings| findings.reordered.take());
    let has_listed_host_vars = findings::update(|findings| findings.has_listed_host_vars);
    let result = step();

    findings::update(|findings| {
        findings.reordered = reordered;
        findings.has_listed_host_vars = has_listed_host_vars;
    });
    result
}

/// Returns the key for `template` in the [`OrderVerdicts`] cache.
///
/// `reordered_names` has one hash for each reordered mapping that the template iterated over. The
/// hashes cover only field names, so that changing a value does not invalidate the cache.
pub(super) fn fingerprint(template: &str, reordered_names: &BTreeSet<u64>) -> u64 {
    let mut hasher = DefaultHasher::new();
    template.hash(&mut hasher);
    reordered_names.hash(&mut hasher);
    hasher.finish()
}

pub(super) fn describe(source: &MappingSource) -> String {
    const MESSAGE: &str = "a mapping is sorted by name, which changes its order in the file; \
        set `strict: true` to keep the written order, or sort it with `| dictsort`";

    match &source.key {
        Some(key) => format!("{MESSAGE} (key {key})"),
        None => MESSAGE.to_owned(),
    }
}
