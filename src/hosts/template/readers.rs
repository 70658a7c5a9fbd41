//! Implements the template functions that read keys: `get`, `exists`, `node`, `ls`, `tree` and
//! `glob`.

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use minijinja::value::{Enumerator, Object, Value};
use minijinja::{Environment, Error, State};

use super::text::invalid;
use super::trace;
use crate::pattern::Pattern;
use crate::usage;
use crate::watched::tree::{Tree, TreeNode};

/// The number of keys that a template can scan for one unit of fuel. Fuel is MiniJinja's budget for
/// the instructions that a template executes.
const KEYS_PER_FUEL: u64 = 4;

/// Registers the template functions that read keys from `tree`, such as `get`.
pub(crate) fn add(engine: &mut Environment<'static>, tree: &Arc<Tree>) {
    let of = Arc::clone(tree);
    engine.add_function("get", move |key: &Value, default: Option<Value>| {
        let key = to_key(&of, key)?;
        usage::note_name(&key);
        let node = of.find(&key);
        if let Some(node) = node.filter(|node| node.binary.is_some()) {
            return Err(invalid(node.describe_binary()));
        }
        let value = node.and_then(|node| trace::read(node));
        if value.is_none() {
            trace::check_missing(&of, &key)?;
        }
        Ok::<_, Error>(value.map(Value::from).or(default).unwrap_or_default())
    });

    let mut add = |name: &'static str, read: fn(&Tree, &str) -> Value| {
        let of = Arc::clone(tree);
        engine.add_function(name, move |key: &Value| {
            let key = to_key(&of, key)?;
            usage::note_path(&key);
            usage::note_name(&key);
            Ok::<_, Error>(read(&of, &key))
        });
    };
    add("exists", |tree, key| tree.find(key).is_some().into());
    add("node", |tree, key| {
        tree.find(key).map(to_value).unwrap_or_default()
    });
    add("ls", |tree, key| {
        usage::note_listing();
        tree.children(key).map(to_value).collect()
    });
    add("tree", |tree, key| {
        usage::note_listing();
        tree.below(key)
            .into_iter()
            .filter(|node| node.has_value())
            .map(to_value)
            .collect()
    });

    let of = Arc::clone(tree);
    engine.add_function("glob", move |state: &State, pattern: &Value| {
        let pattern = Pattern::new(&to_key(&of, pattern)?);
        Ok::<Value, Error>(
            glob(state, &of, &pattern)?
                .into_iter()
                .map(to_value)
                .collect(),
        )
    });
}

/// Returns the matching nodes that have values, sorted by key. Scans only keys with the pattern's literal prefix and depth.
pub(crate) fn glob<'t>(
    state: &State,
    tree: &'t Tree,
    pattern: &Pattern,
) -> Result<Vec<&'t Arc<TreeNode>>, Error> {
    usage::note_listing();
    let mut nodes: Vec<_> = tree.scan(pattern.depth(), pattern.prefix()).collect();
    charge_scan(state, nodes.len())?;
    nodes.retain(|node| node.has_value() && pattern.matches(&node.key));
    for node in &nodes {
        usage::note_path(&node.key);
    }
    Ok(nodes)
}

/// Deducts the cost of scanning the given number of keys from the template's instruction budget.
pub(crate) fn charge_scan(state: &State, keys: usize) -> Result<(), Error> {
    state.consume_fuel(keys as u64 / KEYS_PER_FUEL)
}

/// Exposes a node to templates. A node prints as its key.
impl Object for TreeNode {
    fn get_value(self: &Arc<Self>, field: &Value) -> Option<Value> {
        match field.as_str()? {
            "key" => Some(Value::from(self.stored_key())),
            "name" => Some(Value::from(self.name())),
            "value" => trace::read(self).map(Value::from),
            "dir" => Some(Value::from(self.is_dir)),
            "base64" => {
                let bytes = self.bytes()?;
                usage::note_value(&self.key);
                Some(Arc::clone(self.encoded.get_or_init(|| STANDARD.encode(bytes).into())).into())
            }
            _ => None,
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(&["key", "name", "value", "dir"])
    }

    fn render(self: &Arc<Self>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.stored_key())
    }
}

fn to_value(node: &Arc<TreeNode>) -> Value {
    Value::from_dyn_object(Arc::clone(node))
}

/// Converts a template argument, either a string or a node, to a normalized key. Fails if the hook does not watch the key.
fn to_key(tree: &Tree, value: &Value) -> Result<String, Error> {
    let of_node = value
        .downcast_object_ref::<TreeNode>()
        .map(|node| &*node.key);
    let key = of_node.or(value.as_str());
    let key = key.ok_or_else(|| {
        invalid(format!(
            "expected a key such as /services, found {}",
            value.kind()
        ))
    })?;
    trace::check_watched(tree, key).inspect_err(|_| trace::blame(Some(value)))
}
