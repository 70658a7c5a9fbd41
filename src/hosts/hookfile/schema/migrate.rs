//! Converts the hooks that earlier releases have stored for the services of a site.

use oxetcd_base::yaml::node::Node;

use super::announcer::Announcer;

/// Drops the announcer's template, which releases up to 0.8.0 have added to the `items` of `files`.
/// A host derives that unit from the hook's settings.
pub(super) fn drop_announcer_item(items: &mut Vec<Node>, announcer: &Announcer) {
    let path = announcer.to_path();
    items.retain(|item| item.get("dest").and_then(Node::scalar) != path.to_str());
}
