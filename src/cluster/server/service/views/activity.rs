//! Lists the steps that hooks are running, from the reports of their hosts.

use oxetcd_fleet::report::{Item, ListedActivity};
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_store::Store;

use super::output_rights::{OutputReader, OutputSource, mask_secrets, to_group};
use crate::service::Service;
use crate::service::rollouts::rollout_rights::{may_follow, select_trusted};

impl Service {
    /// Lists the activity of each hook of which the caller may read a key.
    pub(crate) fn list_activity(
        &self,
        reader: OutputReader<'_>,
        reports: &Reports,
    ) -> Vec<ListedActivity> {
        let store = self.applied().store.clone();
        let mut listed = Vec::new();

        let mut current = reports.list_heard();
        current.retain(|heard| !heard.is_silent());

        for (heard, sender) in select_trusted(&store, &current) {
            let hooks = heard.report.items.hooks.iter();
            let visible =
                hooks.filter_map(|hook| describe(&store, reader, &heard.report.name, hook));
            // Keep a host from putting lines into the progress of keys that it cannot read.
            listed.extend(
                visible.filter(|hook| may_follow(&store, &sender, hook.group.api, &hook.group.key)),
            );
        }
        listed
    }
}

fn describe(
    store: &Store,
    reader: OutputReader<'_>,
    host: &str,
    hook: &Item,
) -> Option<ListedActivity> {
    let activity = hook.activity.as_ref()?;
    let scope = &hook.progress.as_ref()?.scope;
    let group = to_group(&hook.name, scope.api, &scope.keys);

    let source = OutputSource {
        group: &group,
        keys: &scope.keys,
        is_for_readers: activity.is_for_readers,
    };
    if !reader.may_see_steps(store, &source) {
        return None;
    }

    // Even root must ask, because a command that succeeds may print a secret on purpose.
    let mut output = None;
    let mut is_output_on_request = false;
    if let Some(line) = &activity.output
        && reader.has_permission(store, &source)
    {
        if reader.has_asked || !source.may_have_secrets() {
            output = Some(mask_secrets(store, &source, line));
        } else {
            is_output_on_request = true;
        }
    }

    Some(ListedActivity {
        host: host.to_owned(),
        group,
        keys: scope.keys.clone(),
        steps: activity.steps.clone(),
        output,
        is_output_on_request,
    })
}
