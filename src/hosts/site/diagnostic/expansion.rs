//! Limits what the settings and variables of a site expand to. Each file has limits of its own, but aliases, templates,
//! hosts and services multiply each other.

use oxetcd_base::yaml::node::Node;
use oxetcd_template::site::VarValue;

const BYTES_MAX: usize = 64 << 20;

/// The memory that a value needs beside its text.
const VALUE_BYTES: usize = 64;

/// The size of the values that have been read or computed so far.
#[derive(Default)]
pub(crate) struct Expansion {
    bytes: usize,
}

impl Expansion {
    /// Adds a value with this text.
    pub(crate) fn add_text(&mut self, text: &str) {
        self.bytes += VALUE_BYTES + text.len();
    }

    /// Adds all values of a document whose aliases are expanded.
    pub(crate) fn add_document(&mut self, root: &Node) {
        let mut pending = vec![root];
        while let Some(node) = pending.pop() {
            self.add_text(node.scalar().unwrap_or_default());
            pending.extend(node.children());
            pending.extend(node.pairs().iter().map(|(key, _)| key));
        }
    }

    /// Adds a variable with all values inside it.
    pub(crate) fn add_variable(&mut self, name: &str, value: &VarValue) {
        self.add_text(name);

        let mut pending = vec![value];
        while let Some(value) = pending.pop() {
            let mut text = "";
            if let VarValue::List(items) = value {
                pending.extend(items);
            } else if let VarValue::Map(pairs) = value {
                pending.extend(pairs.iter().flat_map(|(key, item)| [key, item]));
            } else if let VarValue::Text(written) | VarValue::Template(written) = value {
                text = written;
            }
            self.add_text(text);
        }
    }

    pub(super) fn is_excessive(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    pub(super) fn describe_excess() -> String {
        format!(
            "with this file, the site's settings and variables expand beyond the limit of {} MiB; \
             look for large aliases or values, or split the site",
            BYTES_MAX >> 20
        )
    }
}
