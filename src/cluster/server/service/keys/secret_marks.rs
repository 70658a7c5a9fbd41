//! Tells the console and `etcdctl` which values to mask.

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_base::api::Api;

use crate::service::Service;
use crate::service::rollouts::rollout_rights::{
    list_granted_prefixes, list_readable_prefixes, may_follow, may_use_key,
};

impl Service {
    /// Lists the secret keys and prefixes at or below which the caller may read or write a key. The read is
    /// local, so that it also works without a leader.
    pub(crate) fn list_secret_marks(&self, caller: &Principal, api: Api) -> Vec<String> {
        let store = self.applied().store.clone();
        let host = store.subject(caller).host.unwrap_or_default();
        let mut granted = list_readable_prefixes(&store, caller, host);
        // A caller who may only write must not echo the value either.
        granted.extend(list_granted_prefixes(
            &store,
            caller,
            host,
            Permission::Write,
        ));

        let mut marks = store.list_secret_marks(api);
        marks.retain(|mark| {
            let below = format!("{mark}/");
            let has_grant_below = granted
                .iter()
                .any(|(own, prefix)| *own == api && prefix.starts_with(&below));
            has_grant_below
                || may_use_key(&store, caller, Permission::Read, api, mark)
                || may_use_key(&store, caller, Permission::Write, api, mark)
                || may_use_key(&store, caller, Permission::Write, api, &below)
                || may_follow(&store, caller, api, mark)
        });
        marks
    }
}
