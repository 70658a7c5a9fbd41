//! Refuses a site that is too large for the cluster, and a service that is too large for its hosts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::Value;

use oxetcd_fleet::history::{ByteString, SITE_BYTES_MAX};

/// The number of files that an error about the size names.
const LARGEST_SHOWN: usize = 3;

/// The limits within which hosts read a hook, which are those of any YAML document.
const HOOK_NODES_MAX: usize = 100_000;
const HOOK_BYTES_MAX: usize = 8 << 20;

/// Returns the keys of the largest `files`, each with an error message, if `keys` do not fit into the cluster.
/// `files` lacks the secrets, so that no message tells the size of one.
pub(crate) fn check_keys<'a>(
    files: &'a BTreeMap<String, ByteString>,
    keys: &BTreeMap<String, ByteString>,
) -> Vec<(&'a String, String)> {
    let weigh = |(key, value): (&String, &ByteString)| key.len() + value.len();
    let total: usize = keys.iter().map(weigh).sum();
    if total <= SITE_BYTES_MAX {
        return Vec::new();
    }

    let sizes = files.iter().map(|entry| (entry.0, weigh(entry)));
    let errors = list_largest(sizes).map(|(key, size)| {
        let message = format!(
            "the site has {} KiB, above the limit of {} MiB, and this file gives {} KiB; fetch large files with `prepare`",
            total.div_ceil(1024),
            SITE_BYTES_MAX >> 20,
            size.div_ceil(1024)
        );
        (key, message)
    });
    errors.collect()
}

/// Returns the few items with the greatest sizes.
pub(crate) fn list_largest<T>(
    sizes: impl Iterator<Item = (T, usize)>,
) -> impl Iterator<Item = (T, usize)> {
    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_by_key(|(_, size)| Reverse(*size));
    sizes.into_iter().take(LARGEST_SHOWN)
}

/// Returns an error message if hosts cannot read a generated hook, which is given both as text and parsed.
pub(crate) fn check_hook(text: &str, hook: &Value) -> Option<String> {
    if count_nodes(hook) <= HOOK_NODES_MAX && text.len() <= HOOK_BYTES_MAX {
        return None;
    }

    let paths = hook["files"].as_array().map_or(0, Vec::len);
    Some(format!(
        "with {paths} paths, the service is too large for its hosts; split it, or fetch an archive with `prepare`"
    ))
}

/// Counts the nodes that `value` has as YAML, where the name of a field is a node too.
fn count_nodes(value: &Value) -> usize {
    let inner: usize = match value {
        Value::Array(items) => items.iter().map(count_nodes).sum(),
        Value::Object(fields) => fields.values().map(|field| 1 + count_nodes(field)).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    };
    1 + inner
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use oxetcd_base::yaml::read::read_first;
    use oxetcd_hookfile::offline::OfflineHost;

    use super::*;
    use crate::plan::render_site;
    use crate::tests::edit_example;
    use crate::{SuppliedSecrets, compile};

    /// Compiles the example with further files of these sizes in MiB, and returns its errors.
    fn check_with_files(sizes: &[usize]) -> Vec<String> {
        let mut compiled = compile(&edit_example(&[])).expect("the example is valid");
        let files = compiled
            .keys
            .iter_mut()
            .filter(|(key, _)| key.contains("/files/"));
        for ((_, value), size) in files.zip(sizes) {
            *value = vec![b'x'; size << 20].into();
        }

        let errors = compiled.check_size(&compiled.keys);
        errors.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_site_above_the_limit_is_refused_at_its_largest_files() {
        assert!(check_with_files(&[7, 8]).is_empty());

        let errors = check_with_files(&[7, 9]);
        assert!(
            errors[0].contains("limit of 16 MiB, and this file gives 9217 KiB"),
            "{errors:?}"
        );
        assert!(
            errors[1].contains("7169 KiB; fetch large files"),
            "{errors:?}"
        );
    }

    #[test]
    fn a_hook_is_refused_exactly_if_a_host_cannot_read_it() {
        // The mapping, its one name and the list are three nodes.
        for (items, is_readable) in [(99_997, true), (99_998, false)] {
            let hook = json!({"files": vec![0; items]});
            let text = hook.to_string();
            assert_eq!(read_first(&text).is_ok(), is_readable);
            assert_eq!(check_hook(&text, &hook).is_none(), is_readable);
        }
    }

    #[test]
    fn a_service_with_too_many_paths_is_refused_in_its_own_terms() {
        let names = (0..12_000).map(|number| format!("services/shop/files/srv/shop/{number}"));
        let names = Vec::from_iter(names);
        let edits = Vec::from_iter(names.iter().map(|name| (name.as_str(), "text\n")));
        let compiled = compile(&edit_example(&edits)).expect("valid");

        let host = OfflineHost {
            name: None,
            address: None,
        };
        let rendered = render_site(&compiled, &SuppliedSecrets::default(), &host);
        let errors = rendered.map(drop).expect_err("too large");
        let error = errors
            .iter()
            .find(|error| error.is_error())
            .expect("an error");
        assert_eq!(error.file, "services/shop/service.yaml");
        assert!(
            error
                .message
                .contains("paths, the service is too large for its hosts"),
            "{error}"
        );
    }
}
