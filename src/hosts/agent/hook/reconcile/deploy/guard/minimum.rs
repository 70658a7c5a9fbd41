//! Warns of a `min-healthy` that the cluster has not recorded. No `apply` checks a local hook.

use oxetcd_fleet::rollout::{Request, Response, Verdict};

use super::Guard;

const IGNORED: &str =
    "the cluster ignores `min-healthy`; upgrade all members, and run etcdctl cluster-version raise";

impl Guard {
    pub(super) fn check_minimum(&self, request: &Request, response: &Response) {
        let has_minimum = request
            .hook
            .as_ref()
            .is_some_and(|facts| facts.min_healthy.is_some());
        let is_registered = request.step.view().is_some() && response.verdict != Verdict::Outdated;
        if !has_minimum || !is_registered {
            return;
        }

        let is_ignored = response
            .queue_status
            .as_ref()
            .is_none_or(|status| !status.has_minimum);
        let mut was_ignored = false;
        self.update(|status| {
            let warnings = &mut status.setting_warnings;
            was_ignored = warnings.iter().any(|warning| warning == IGNORED);
            warnings.retain(|warning| warning != IGNORED);
            if is_ignored {
                warnings.push(IGNORED.to_owned());
            }
        });

        if is_ignored && !was_ignored {
            self.print(&format!("warning: {IGNORED}"));
        }
    }
}
