//! The forms in which cloud-init accepts a boolean or a list of names.

use oxetcd_base::yaml::node::{Located, Node};
use oxetcd_base::yaml::report::Report;
use oxetcd_base::yaml::scalar::parse_bool;

/// Reads a boolean, which may also be in quotes, or be 1 or 0. Any other value is reported.
pub(super) fn read_switch(node: &Node, what: &str, report: &mut Report) -> Option<bool> {
    parse_switch(node.scalar().unwrap_or_default()).or_else(|| node.bool(what, report))
}

pub(crate) fn parse_switch(text: &str) -> Option<bool> {
    match text.trim() {
        "1" => Some(true),
        "0" => Some(false),
        word => parse_bool(word),
    }
}

/// Splits a text such as `sudo, docker` into its names.
pub(super) fn split_names(text: &Located<String>) -> Vec<Located<String>> {
    let names = text.value.split(',').map(str::trim);
    names
        .filter(|name| !name.is_empty())
        .map(|name| Located {
            value: name.to_owned(),
            position: text.position,
        })
        .collect()
}
