//! What hooks keep from earlier releases: the stored hooks of a site's services, and the former
//! default of `strict`.

use oxetcd_base::yaml::node::Node;

use super::announcer::Announcer;
use super::file::Hook;

impl Hook {
    /// Returns whether releases up to 0.8.0 have rendered this hook's templates strictly. The hook's
    /// identity, and the order of equal entries in its files, still depend on that.
    pub fn was_strict(&self) -> bool {
        let default = !self.files.vars.is_empty() || self.source.is_some();
        self.files.strict.unwrap_or(default)
    }
}

/// Drops the announcer's template, which releases up to 0.8.0 have added to the `items` of `files`.
/// A host derives that unit from the hook's settings.
pub(super) fn drop_announcer_item(items: &mut Vec<Node>, announcer: &Announcer) {
    let path = announcer.to_path();
    items.retain(|item| item.get("dest").and_then(Node::scalar) != path.to_str());
}
