//! Turns a hook's items and a snapshot of its keys into the wanted paths. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use oxetcd_base::api::Api;
use oxetcd_fleet::copies::{BYTES_MAX, NameError, PATHS_MAX, check_name};
use oxetcd_fleet::report::inputs::TemplateInputs;
use oxetcd_system::host::atomic_file::Owner;
use oxetcd_template::watched::tree::{Tree, TreeNode, clean};

use crate::schema::file::Hook;
use crate::schema::path_item::PathKind;
use crate::wanted::{Content, Rendered};

/// The reason why the keys cannot be copied. The message never quotes a value.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("the key {0} has no value, or may not be read; set it, or correct `copy`")]
    MissingKey(String),
    #[error("{0} is a directory of keys; use `copy-dir` for it")]
    NotAValue(String),
    #[error("{0} is a single key; use `copy` for it")]
    NotADirectory(String),
    #[error(
        "there is no readable key below {0}; correct `copy-dir`, or use `directory: true` for an empty directory"
    )]
    MissingTree(String),
    #[error("the key {0:?} cannot be copied: {1}")]
    Name(String, NameError),
    #[error(
        "{0} has a value and keys below it, but a path cannot be a file and a directory; remove one of them"
    )]
    FileAndDirectory(String),
    #[error("`copy-dir` and another item disagree about {0}; remove the keys or the item")]
    Conflict(PathBuf),
    #[error(
        "with {0}, the hook exceeds the limit of {PATHS_MAX} paths; split the hook, or fetch an archive with `prepare`"
    )]
    TooManyPaths(String),
    #[error("with {0}, the hook exceeds the limit of {limit} MiB of copies; fetch large files with `prepare`", limit = BYTES_MAX >> 20)]
    TooManyBytes(String),
    #[error(
        "the member does not send the exact bytes of {0}; use `api: v3`, or a cluster of oxetcd"
    )]
    Ambiguous(String),
}

impl CopyError {
    /// Returns whether an item has nothing to copy.
    pub fn is_missing(&self) -> bool {
        matches!(
            self,
            Self::MissingKey(_)
                | Self::NotAValue(_)
                | Self::NotADirectory(_)
                | Self::MissingTree(_)
        )
    }

    /// Returns the key or the prefix at fault.
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::MissingKey(key)
            | Self::NotAValue(key)
            | Self::NotADirectory(key)
            | Self::MissingTree(key)
            | Self::Name(key, _)
            | Self::FileAndDirectory(key)
            | Self::TooManyPaths(key)
            | Self::TooManyBytes(key)
            | Self::Ambiguous(key) => Some(key),
            Self::Conflict(_) => None,
        }
    }
}

/// Returns the paths of a hook: its templates, its other items, and then the contents of its trees.
///
/// `texts` has the output of each template. `owners` has the owner of each template and then of
/// each other item, or is empty if owners do not matter.
pub fn list_wanted(
    hook: &Hook,
    tree: &Tree,
    texts: Vec<String>,
    owners: &[Owner],
) -> Result<Vec<Rendered>, CopyError> {
    let mut owners = owners.iter().copied();
    let mut paths = Vec::new();
    for (template, text) in hook.templates.iter().zip(texts) {
        paths.push(Rendered {
            mode: template.mode,
            owner: owners.next().unwrap_or_default(),
            ..Rendered::new(template.dest.clone(), Content::File(text.into()))
        });
    }

    let mut copier = Copier::new(tree, hook.list_dests().count());
    for item in &hook.paths {
        let mut path = Rendered {
            mode: item.mode,
            owner: owners.next().unwrap_or_default(),
            ..Rendered::new(item.dest.clone(), Content::Directory)
        };
        match &item.kind {
            PathKind::Copy(key) => path.content = copier.copy_key(key)?,
            PathKind::CopyDir(prefix) => {
                let file_mode = path.mode.take();
                copier.copy_tree(prefix, &path, file_mode)?;
            }
            PathKind::Directory => {}
            PathKind::Link(target) => path.content = Content::Link(target.clone()),
            PathKind::Absent => path.content = Content::Absent,
        }
        paths.push(path);
    }

    for path in &paths {
        copier.yield_to(path)?;
    }
    for dest in list_implied_directories(hook) {
        let directory = Rendered::new(dest.clone(), Content::Directory);
        copier.copied.entry(dest).or_insert(directory);
    }
    paths.extend(copier.copied.into_values());
    Ok(paths)
}

/// Returns the directories that `create-dirs` adds inside the hook's own directories. They are
/// wanted paths, because creating them beforehand would make the outer directory look foreign.
pub fn list_implied_directories(hook: &Hook) -> BTreeSet<PathBuf> {
    let templates = hook
        .templates
        .iter()
        .map(|item| (item.dest.as_path(), item.creates_dirs));
    let others = hook
        .paths
        .iter()
        .map(|item| (item.dest.as_path(), item.creates_dirs));
    let items: BTreeMap<&Path, bool> = templates.chain(others).collect();
    let is_inside = |path: &Path| {
        let mut outer = path
            .ancestors()
            .filter_map(|above| hook.find_path_item(above));
        outer.any(|item| matches!(item.kind, PathKind::Directory | PathKind::CopyDir(_)))
    };

    let mut implied = BTreeSet::new();
    for (dest, &creates_dirs) in &items {
        for above in dest.ancestors() {
            if creates_dirs && !items.contains_key(above) && is_inside(above) {
                implied.insert(above.to_path_buf());
            }
        }
    }
    implied
}

/// Rejects the keys that no host could copy. `keys` also has those that v2 hides from `tree`.
/// Accepts a missing source, because the caller may lack the right to read it.
pub fn check_sources(
    inputs: &TemplateInputs,
    tree: &Tree,
    keys: &[(&str, &[u8])],
) -> Result<(), CopyError> {
    let mut copier = Copier::new(tree, inputs.copies.len() + inputs.templates.len());

    for (index, source) in inputs.copies.iter().enumerate() {
        let result = if source.is_directory {
            check_names(inputs.api, &source.key, keys)?;
            // Hosts do not report destinations, so give each tree one of its own.
            let root = Rendered::new(PathBuf::from(index.to_string()), Content::Directory);
            copier.copy_tree(&source.key, &root, None)
        } else {
            copier.copy_key(&source.key).map(drop)
        };

        if result.as_ref().is_err_and(|error| !error.is_missing()) {
            return result;
        }
    }
    Ok(())
}

fn check_names(api: Api, prefix: &str, keys: &[(&str, &[u8])]) -> Result<(), CopyError> {
    let directory = format!("{prefix}/");
    for &(key, _) in keys {
        if let Some(name) = key.strip_prefix(&directory) {
            check_name(api, name).map_err(|error| CopyError::Name(key.to_owned(), error))?;
        }
    }
    Ok(())
}

/// The state of copying the keys of one hook.
struct Copier<'t> {
    tree: &'t Tree,
    /// The size of all copies so far.
    bytes: usize,
    paths_max: usize,
    /// The paths below the destinations of `copy-dir`.
    copied: BTreeMap<PathBuf, Rendered>,
}

impl<'t> Copier<'t> {
    /// Creates the state for a hook with this number of items.
    fn new(tree: &'t Tree, items: usize) -> Self {
        Self {
            tree,
            bytes: 0,
            paths_max: PATHS_MAX.saturating_sub(items),
            copied: BTreeMap::new(),
        }
    }

    fn copy_key(&mut self, key: &str) -> Result<Content, CopyError> {
        let tree = self.tree;
        match tree.find(&clean(key)) {
            Some(node) => self.copy_node(node),
            None => Err(CopyError::MissingKey(key.to_owned())),
        }
    }

    fn copy_node(&mut self, node: &TreeNode) -> Result<Content, CopyError> {
        let key = || node.stored_key().to_owned();
        let value = node.bytes().ok_or_else(|| CopyError::NotAValue(key()))?;
        if node.is_ambiguous {
            return Err(CopyError::Ambiguous(key()));
        }

        self.bytes += value.len();
        if self.bytes > BYTES_MAX {
            return Err(CopyError::TooManyBytes(key()));
        }
        let shared = node.binary.clone();
        Ok(Content::File(
            shared.unwrap_or_else(|| Bytes::copy_from_slice(value)),
        ))
    }

    fn copy_tree(
        &mut self,
        prefix: &str,
        root: &Rendered,
        mode: Option<u32>,
    ) -> Result<(), CopyError> {
        let start = clean(prefix).len() + 1;

        for node in list_files(self.tree, prefix)? {
            let key = || node.stored_key().to_owned();
            let name = &node.key[start..];
            // A name that the snapshot has is not hidden, so the rules of v3 suffice.
            check_name(Api::V3, name).map_err(|error| CopyError::Name(key(), error))?;
            if node.is_dir {
                return Err(CopyError::FileAndDirectory(key()));
            }

            // Derive the directories from the files, because only v2 can have empty ones.
            for (end, _) in name.match_indices('/') {
                self.insert(Rendered {
                    dest: root.dest.join(&name[..end]),
                    ..root.clone()
                })?;
            }
            let content = self.copy_node(node)?;
            self.insert(Rendered {
                mode,
                owner: root.owner,
                is_expiring: !self.tree.is_permanent(&node.key),
                ..Rendered::new(root.dest.join(name), content)
            })?;

            if self.copied.len() > self.paths_max {
                return Err(CopyError::TooManyPaths(prefix.to_owned()));
            }
        }
        Ok(())
    }

    /// Adds a path. Trees may share directories, but no files.
    fn insert(&mut self, path: Rendered) -> Result<(), CopyError> {
        let may_share = is_directory(&path);
        match self.copied.insert(path.dest.clone(), path) {
            Some(other) if !may_share || !is_directory(&other) => {
                Err(CopyError::Conflict(other.dest))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Lets an item of the hook take the place of a copied path, for example to give it a mode.
    fn yield_to(&mut self, item: &Rendered) -> Result<(), CopyError> {
        let replaced = self.copied.remove(&item.dest);
        let changes_kind = replaced.is_some_and(|path| is_directory(&path) != is_directory(item));

        let is_file = |dest: &Path| {
            self.copied
                .get(dest)
                .is_some_and(|path| !is_directory(path))
        };
        if changes_kind || item.dest.ancestors().any(is_file) {
            return Err(CopyError::Conflict(item.dest.clone()));
        }
        Ok(())
    }
}

/// Returns the keys with values below `prefix`.
fn list_files<'t>(tree: &'t Tree, prefix: &str) -> Result<Vec<&'t TreeNode>, CopyError> {
    if let Some(key) = tree.find_omitted(prefix) {
        return Err(CopyError::Name(key, NameError::NotAPath));
    }

    let path = clean(prefix);
    let nodes = tree.below(&path).into_iter().map(|node| &**node);
    let files: Vec<&TreeNode> = nodes.filter(|node| node.has_value()).collect();
    if !files.is_empty() {
        return Ok(files);
    }

    // Take no keys for an error, because a mistyped prefix would otherwise prune the whole tree.
    if tree.find(&path).is_some_and(|node| node.has_value()) {
        return Err(CopyError::NotADirectory(prefix.to_owned()));
    }
    Err(CopyError::MissingTree(prefix.to_owned()))
}

fn is_directory(path: &Rendered) -> bool {
    path.content == Content::Directory
}

#[cfg(test)]
mod tests {
    use oxetcd_client::Node;
    use oxetcd_template::watched::v3::Warnings;

    use super::*;
    use crate::offline::build_tree;
    use crate::schema::file::parse;

    const TREE: &str = "{dest: /d, copy-dir: /c/t, mode: '0640'}";

    fn list(
        api: &str,
        items: &str,
        names: &[&str],
        value: &[u8],
    ) -> Result<Vec<Rendered>, CopyError> {
        let hook = parse(&format!("{{api: {api}, key: /c, files: [{items}]}}")).expect(items);
        let names = Vec::from_iter(names.iter().map(|name| format!("/c/{name}")));
        let keys = Vec::from_iter(names.iter().map(|key| (key.as_str(), value)));

        let tree = build_tree(&[hook.subject()], &keys, &mut Warnings::default());
        list_wanted(&hook, &tree, Vec::new(), &[])
    }

    #[test]
    fn a_tree_has_its_directories_and_yields_to_an_item() {
        let items = format!("{TREE}, {{dest: /d/run, copy: /c/t/run, mode: '0755'}}");
        let file = || Content::File(Bytes::from_static(b"\xff{#"));

        for api in ["v2", "v3"] {
            let paths = list(api, &items, &["t/a/.b", "t/run", "t2/x"], b"\xff{#").expect(api);
            let paths = paths
                .into_iter()
                .map(|path| (path.dest, path.content, path.mode));
            assert_eq!(
                Vec::from_iter(paths),
                [
                    (PathBuf::from("/d"), Content::Directory, None),
                    (PathBuf::from("/d/run"), file(), Some(0o755)),
                    (PathBuf::from("/d/a"), Content::Directory, None),
                    (PathBuf::from("/d/a/.b"), file(), Some(0o640)),
                ]
            );
        }
    }

    #[test]
    fn keys_that_make_no_tree_are_refused() {
        let long = format!("t/{}", "n".repeat(255));
        for (item, names, words) in [
            ("", "t/a t/../x", "not a path"),
            ("", "t/a t//etc/x", "not a path"),
            ("", "t/a\nb", "control character"),
            ("", "t/.etcd-new", "reserved"),
            ("", long.as_str(), "254 bytes"),
            ("", "t/a t/a/b", "a value and keys below it"),
            ("", "t", "use `copy`"),
            ("", "other", "no readable key"),
            ("{dest: /e, copy: /c/t}", "t/a", "use `copy-dir`"),
            ("{dest: /e, copy: /c/x}", "t/a", "has no value"),
            ("{dest: /d/a, link: /etc}", "t/a/b", "disagree about /d/a"),
            ("{dest: /d/a/b, directory: true}", "t/a", "disagree"),
            ("{dest: /d/a, copy-dir: /c/u}", "t/a/b u/b", "disagree"),
        ] {
            let names = Vec::from_iter(names.split(' '));
            let error = list("v3", &format!("{TREE}, {item}"), &names, b"").expect_err(words);
            assert!(error.to_string().contains(words), "{error}");
        }
    }

    #[test]
    fn the_limits_are_2000_paths_and_16_mib() {
        let names = Vec::from_iter((0..2000).map(|number| format!("t/{number}")));
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let large = vec![0; 1 << 20];

        assert!(list("v3", TREE, &names[..1999], b"").is_ok());
        assert!(matches!(
            list("v3", TREE, &names, b""),
            Err(CopyError::TooManyPaths(_))
        ));
        assert!(list("v3", TREE, &names[..16], &large).is_ok());
        assert!(matches!(
            list("v3", TREE, &names[..17], &large),
            Err(CopyError::TooManyBytes(_))
        ));
    }

    #[test]
    fn the_replaced_bytes_of_an_old_member_are_not_copied() {
        let hook = parse("{key: /c, files: [{dest: /d, copy: /c}]}").expect("a hook");
        let node = Node {
            key: String::from("/c"),
            value: Some(String::from("a\u{fffd}")),
            ..Node::default()
        };

        let paths = list_wanted(&hook, &Tree::new("/c", 1, Some(node)), Vec::new(), &[]);
        assert!(matches!(paths, Err(CopyError::Ambiguous(_))));
    }
}
