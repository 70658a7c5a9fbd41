//! Rereads the key that defines a hook, after the host has lost the right to watch that key.

use oxetcd_client::Client;
use oxetcd_template::watched::coverage::Coverage;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::v3::Warnings;

use super::state::read_part;
use crate::hook::plan::state::StatePlan;
use crate::hook::record::state_file::RenderRecord;

impl StatePlan {
    /// Returns whether the key that defines this hook may have changed unnoticed. This can happen
    /// only if the host has lost read access to the key, and has therefore stopped watching it.
    pub(crate) async fn may_be_replaced(&self, client: &Client) -> bool {
        let (Some(source), true) = (&self.hook.source, self.hook.is_detached) else {
            return false;
        };

        // Assume that the key has changed if this definition has not yet succeeded here. The
        // definition could have failed on another host and been reverted, which this host cannot
        // see without read access.
        if self.is_untried(&RenderRecord::peek(&self.state)) {
            return true;
        }

        // The host could have regained read access by now, so try to read the key and compare it
        // with the running definition.
        let subject = Subject {
            api: source.api,
            key: source.key.clone(),
            recursive: false,
        };
        let tree = read_part(client, &subject, 0, None, &mut Warnings::default()).await;
        tree.is_ok_and(|tree| tree.coverage == Coverage::Whole && self.differs_from_key(&tree))
    }
}
