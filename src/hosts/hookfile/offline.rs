//! Renders a hook's templates from keys in memory. This needs no server and no state file, and the
//! Unix users that the hook names need not exist.

use std::path::Path;
use std::sync::Arc;

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file;
use oxetcd_client::Node;
use oxetcd_template::host::HostFacts;
use oxetcd_template::sandbox::{self, Task};
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::{Tree, clean};
use oxetcd_template::watched::v3::Warnings;

use crate::copies::{check_sources, list_wanted};
use crate::render::{PrepareError, Templates, compile};
use crate::schema::file::Hook;
use crate::wanted::Rendered;

/// The host name and address that templates see when they are rendered without a cluster.
#[derive(Clone, Debug, Default)]
pub struct OfflineHost {
    pub name: Option<String>,
    pub address: Option<String>,
}

#[derive(Debug)]
pub struct OfflineRendering {
    /// The paths of the hook, in the order of [`list_wanted`].
    pub paths: Result<Vec<Rendered>, PrepareError>,
    pub warnings: Vec<String>,
}

/// Renders a hook as the hook service would if the store contained only `keys`. If a key is
/// repeated, its last value wins.
///
/// A template's relative `source` path is resolved against `directory`. The template function
/// `env()` sees only the hook's `environment` setting.
pub fn render_offline(
    name: &str,
    hook: &Hook,
    directory: &Path,
    keys: &[(&[u8], &[u8])],
    host: &OfflineHost,
) -> OfflineRendering {
    let keys: Vec<(&str, &[u8])> = keys
        .iter()
        .filter_map(|&(key, value)| Some((str::from_utf8(key).ok()?, value)))
        .collect();
    let mut key_warnings = Warnings::default();
    let subjects = hook.subject().with_keys(&hook.more_keys);
    let tree = Arc::new(build_tree(&subjects, &keys, &mut key_warnings));

    let templates = Templates {
        hook_name: name,
        hook,
        directory,
        environment: &hook.environment.iter().cloned().collect(),
        read_file: read_from_checkout,
    };
    let host = HostFacts {
        name: host.name.clone(),
        address: host.address.clone(),
        failure: String::from(
            "the host is not known; pass --host NAME, and --address IP for host.address",
        ),
    };

    let mut warnings = key_warnings.all().to_vec();
    let paths = templates.to_job(&tree, host).and_then(|job| {
        let rendering = sandbox::run_blocking(&job, &tree)?;
        warnings.extend(rendering.warnings);

        // Also run the static check, because the rendering above misses unknown filters in branches
        // that it did not take.
        let mut found =
            compile(Task::Check, job.templates).unwrap_or_else(|error| vec![error.to_string()]);
        found.retain(|warning| !warnings.contains(warning));
        warnings.extend(found);

        check_sources(&hook.to_template_inputs().unwrap_or_default(), &tree, &keys)?;
        Ok(list_wanted(hook, &tree, rendering.texts, &[])?)
    });

    if let Err(error) = &paths {
        warnings.extend_from_slice(error.warnings());
    }
    OfflineRendering { paths, warnings }
}

/// Returns the snapshot that a hook on `subjects` would have if the store contained only `keys`.
pub fn build_tree(subjects: &[Subject], keys: &[(&str, &[u8])], warnings: &mut Warnings) -> Tree {
    let parts = subjects.iter().map(|subject| match subject.api {
        Api::V2 => list_v2(subject, keys),
        Api::V3 => list_v3(subject, keys, warnings),
    });
    Tree::join(parts.collect())
}

/// Reads a template without checking the file's owner and mode, because a git checkout is often
/// group-writable.
fn read_from_checkout(path: &Path) -> Result<String, PrepareError> {
    user_file::read_bytes(path, user_file::SIZE_MAX)
        .and_then(user_file::decode)
        .map_err(|error| PrepareError::Unusable(path.display().to_string(), error))
}

/// Simulates the v2 API's listing of `subject.key`, in a store that contains only `keys`.
///
/// The listing is one level deep unless `subject.recursive` is set. It omits names that begin with
/// `_`: for `/app/a/_b`, it shows only the directory `/app/a`.
fn list_v2(subject: &Subject, keys: &[(&str, &[u8])]) -> Tree {
    let root = clean(&subject.key);
    let is_listed = |key: &str| match key.strip_prefix(root.trim_end_matches('/')) {
        Some("") => true,
        Some(below) if below.starts_with('/') && !below.contains("/_") => {
            subject.recursive || !below[1..].contains('/')
        }
        Some(_) | None => false,
    };

    let mut nodes = Vec::new();
    for (key, _) in keys {
        let key = clean(key);
        let directories = key.match_indices('/').map(|(end, _)| &key[..end]);
        nodes.extend(directories.filter(|path| is_listed(path)).map(to_directory));
        if is_listed(&key) {
            nodes.push(Node {
                key,
                ..Node::default()
            });
        }
    }

    let exists = root == "/" || !nodes.is_empty();
    let listing = Node {
        nodes,
        ..to_directory(&root)
    };

    let mut tree = Tree::new(&subject.key, 0, exists.then_some(listing));
    for (key, value) in keys {
        tree.set_exact(key, value);
    }
    tree
}

fn to_directory(key: &str) -> Node {
    Node {
        key: key.to_owned(),
        dir: true,
        ..Node::default()
    }
}

fn list_v3(subject: &Subject, keys: &[(&str, &[u8])], warnings: &mut Warnings) -> Tree {
    let mut tree = Tree::empty(&subject.key, Api::V3, 0);
    for (key, value) in keys.iter().filter(|(key, _)| subject.has_key(key)) {
        tree.assume(key, Some(value), warnings);
    }
    tree
}
