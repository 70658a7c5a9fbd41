//! Implements the `confd` object, through which a converted template calls confd's functions.
//!
//! As in confd, two settings determine what a template sees:
//!
//! - `keys` lists the visible subtrees. Within them, only keys that have a value are visible.
//! - `prefix` is stripped from each key's name.

use std::collections::BTreeMap;
use std::sync::Arc;

use minijinja::value::{Kwargs, Object, ObjectRepr, Value};
use minijinja::{Environment, Error, State};

use super::library;
use super::value::{Pair, integer, text};
use crate::pattern::Pattern;
use crate::readers::{charge_scan, glob};
use crate::text::invalid;
use crate::trace;
use crate::usage;
use crate::watched::tree::{Tree, TreeNode, clean, is_within};

#[derive(Debug)]
struct View {
    tree: Arc<Tree>,
    variables: Arc<BTreeMap<String, String>>,
    /// The normalized key prefix without a trailing slash; empty for the root.
    prefix: String,
    /// The `keys` of the confd resource, each with `prefix` prepended.
    keys: Vec<String>,
    /// Whether `seq` fails if its first number is above its last, for which confd and its fork differ.
    has_strict_seq: bool,
}

/// Registers the template function `confd_resource(keys=[...], prefix=..., strict_seq=...)`, which creates the `confd` object.
pub(crate) fn add(
    engine: &mut Environment<'static>,
    tree: &Arc<Tree>,
    variables: &Arc<BTreeMap<String, String>>,
) {
    let tree = Arc::clone(tree);
    let variables = Arc::clone(variables);

    engine.add_function("confd_resource", move |options: Kwargs| {
        let prefix = clean(options.get::<Option<&str>>("prefix")?.unwrap_or_default());
        let keys = options.get::<Value>("keys")?.try_iter()?;
        let keys = keys.map(|key| trace::check_watched(&tree, &format!("{prefix}/{key}")));
        let has_strict_seq = options.get::<Option<bool>>("strict_seq")? == Some(true);
        options.assert_all_used()?;

        Ok::<_, Error>(Value::from_object(View {
            keys: keys.collect::<Result<_, _>>()?,
            prefix: prefix.trim_end_matches('/').to_owned(),
            has_strict_seq,
            tree: Arc::clone(&tree),
            variables: Arc::clone(&variables),
        }))
    });
}

impl Object for View {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn call_method(
        self: &Arc<Self>,
        state: &mut State<'_, '_>,
        name: &str,
        arguments: &[Value],
    ) -> Result<Value, Error> {
        let missing = |key: &Value| {
            invalid(format!(
                "the key {} does not exist, or is not among `keys`",
                trace::show_key(&self.tree, &format!("{}{key}", self.prefix))
            ))
        };

        Ok(match (name, arguments) {
            ("exists", [key]) => self.get(text(key)?).is_some().into(),
            ("get", [key]) => Value::from_object(self.get(text(key)?).ok_or_else(|| missing(key))?),
            ("getv", [key, default @ ..]) => {
                let value = self.get(text(key)?).map(|pair| pair.value.into());
                if value.is_none() {
                    trace::check_missing(&self.tree, &clean(&format!("{}/{key}", self.prefix)))?;
                }
                value.or(to_default(default)?).ok_or_else(|| missing(key))?
            }
            ("gets", [pattern]) => self
                .matches(state, text(pattern)?)?
                .into_iter()
                .map(Value::from_object)
                .collect(),
            ("getvs", [pattern]) => {
                let mut pairs = self.matches(state, text(pattern)?)?;
                pairs.sort_by(|left, right| left.value.cmp(&right.value));
                pairs.into_iter().map(|pair| pair.value).collect()
            }
            ("ls" | "lsdir", [key]) => self.list(state, text(key)?, name == "ls")?.into(),
            ("getenv", [name, default @ ..]) => {
                let value = self
                    .variables
                    .get(text(name)?)
                    .filter(|value| !value.is_empty());
                value
                    .map(|value| Value::from(value.as_str()))
                    .or(to_default(default)?)
                    .unwrap_or_else(|| "".into())
            }
            ("seq", [first, last]) if self.has_strict_seq && integer(first)? > integer(last)? => {
                return Err(invalid(
                    "seq from a higher number to a lower one is empty in confd, but counts down in abtreece/confd; \
                     write range(FIRST, LAST + 1) or range(FIRST, LAST - 1, -1)",
                ));
            }
            _ => library::call(name, arguments).inspect_err(|_| trace::blame(arguments.first()))?,
        })
    }
}

/// Returns the longest common path prefix of the normalized `keys`.
fn find_common_key(keys: &[String]) -> String {
    let mut common = keys.first().cloned().unwrap_or_default();
    for key in keys {
        while !is_within(key, &common) {
            common.truncate(common.rfind('/').unwrap_or(0));
        }
    }
    common
}

fn to_default(rest: &[Value]) -> Result<Option<Value>, Error> {
    rest.first()
        .map(|value| text(value).map(|_| value.clone()))
        .transpose()
}

impl View {
    fn is_visible(&self, node: &TreeNode) -> bool {
        node.value.is_some() && self.keys.iter().any(|key| is_within(&node.key, key))
    }

    fn to_pair(&self, node: &TreeNode) -> Option<Pair> {
        trace::note_binary(node);
        if !self.is_visible(node) {
            return None;
        }

        let value = trace::read(node)?;
        let key = node.key.strip_prefix(&self.prefix)?;
        let key = if key.is_empty() { "/" } else { key }.into();
        Some(Pair { key, value })
    }

    /// Looks up a key by its exact spelling, so neither `a` nor `/a/` finds the key `/a`.
    fn get(&self, key: &str) -> Option<Pair> {
        let path = clean(&format!("{}/{key}", self.prefix));
        usage::note_name(&path);
        let node = self.tree.find(&path)?;
        self.to_pair(node).filter(|pair| *pair.key == *key)
    }

    fn matches(&self, state: &State, pattern: &str) -> Result<Vec<Pair>, Error> {
        let parsed = Pattern::with_classes(pattern);
        let parsed = parsed.ok_or_else(|| {
            invalid(format!(
                "{} is not a valid pattern",
                trace::show_key(&self.tree, pattern)
            ))
        })?;

        let nodes = glob(state, &self.tree, &parsed.below(&self.prefix))?;
        Ok(nodes
            .into_iter()
            .filter_map(|node| self.to_pair(node))
            .collect())
    }

    fn list(&self, state: &State, key: &str, with_files: bool) -> Result<Vec<String>, Error> {
        usage::note_listing();
        if !key.starts_with('/') || key.contains("//") {
            return Ok(Vec::new());
        }

        // A key with a value lists its own name. In v3, it can also have children.
        let mut names = Vec::new();
        if with_files && self.get(key).is_some() {
            names.push(library::base(key).to_owned());
        }

        let mut scanned = 0;
        let directory = clean(&format!("{}{key}", self.prefix));
        usage::note_path(&directory);
        for child in self.tree.children(&directory) {
            // Omit subdirectories when listing `/`, as confd does.
            let is_wanted = child.value.is_some() && with_files || child.is_dir && key != "/";
            if is_wanted && self.has_value(child, &mut scanned) {
                names.push(child.name().to_owned());
            }
        }

        let has_separate_keys = self.tree.watched(&find_common_key(&self.keys)).is_err();
        if has_separate_keys && key != "/" {
            names.extend(self.list_unwatched(key, &mut scanned));
        }

        names.sort();
        names.dedup();
        charge_scan(state, scanned).map(|()| names)
    }

    /// Returns the subdirectories of `key` that are ancestors of a watched key. For example, if
    /// `/a/b/c` is watched and `key` is `/a`, returns `b`.
    fn list_unwatched(&self, key: &str, scanned: &mut usize) -> Vec<String> {
        let directory = format!("{}/", clean(&format!("{}{key}", self.prefix)));

        // Take the names from the paths of the watched keys, because `self.tree` does not contain
        // their ancestors.
        let mut names = Vec::new();
        for watched in &self.keys {
            if let Some(below) = watched.strip_prefix(&directory)
                && let Some((name, _)) = below.split_once('/')
                && self
                    .tree
                    .find(watched)
                    .is_some_and(|node| self.has_value(node, scanned))
            {
                names.push(name.to_owned());
            }
        }
        names
    }

    /// Returns whether `node` or a descendant has a value that the template may read.
    fn has_value(&self, node: &TreeNode, scanned: &mut usize) -> bool {
        *scanned += 1;
        self.is_visible(node)
            || self
                .tree
                .children(&node.key)
                .any(|child| self.has_value(child, scanned))
    }
}
