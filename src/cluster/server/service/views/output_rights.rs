//! Decides who may read the output of a hook's commands, which can quote a secret.

use oxetcd_base::access::ranges::Permission;
use oxetcd_base::access::{Need, Principal, site_layout as layout};
use oxetcd_base::api::Api;
use oxetcd_fleet::masking::Secrets;
use oxetcd_fleet::rollout::{Group, StepOutput};
use oxetcd_store::Store;

use crate::service::rollouts::rollout_rights::{
    may_follow, may_read_all, may_read_drains, may_use_key,
};

/// A caller that asks for the state of hooks.
#[derive(Clone, Copy)]
pub(crate) struct OutputReader<'a> {
    pub(crate) caller: &'a Principal,
    /// Whether the request asks for output that may quote a secret.
    pub(crate) has_asked: bool,
}

/// The hook that has printed an output.
pub(super) struct OutputSource<'a> {
    pub(in crate::service) group: &'a Group,
    /// All keys that the hook watches.
    pub(in crate::service) keys: &'a [String],
    /// Whether the hook has `show-output: readers`.
    pub(super) is_for_readers: bool,
}

impl OutputReader<'_> {
    /// Returns whether the caller may read the output of any hook. Without access control, other
    /// clients may read all keys, but an output can have secrets of its host that are in no key.
    pub(super) fn is_administrator(self, store: &Store) -> bool {
        store.access().allows(self.caller, Need::ChangeCluster, "")
    }

    /// Returns whether the caller may know what the hook does, apart from its output.
    pub(super) fn may_see_steps(self, store: &Store, source: &OutputSource<'_>) -> bool {
        let may_follow = |key: &String| may_follow(store, self.caller, source.group.api, key);
        may_read_drains(store, self.caller) || source.keys.iter().any(may_follow)
    }

    /// Returns whether the caller may read the hook's output, at least if it asks for that.
    pub(super) fn has_permission(self, store: &Store, source: &OutputSource<'_>) -> bool {
        self.is_administrator(store)
            || self.reads_all_keys(store, source)
                && (source.is_for_readers || self.applies(store, source.group))
    }

    /// Returns whether the response has the output of a failed step. Only a site's apply role must ask
    /// for that of a service with secrets, because the logs of its CI jobs are widely read.
    pub(super) fn gets_failure(self, store: &Store, source: &OutputSource<'_>) -> bool {
        let needs_no_request =
            self.is_administrator(store) || source.is_for_readers || !source.may_have_secrets();
        (self.has_asked || needs_no_request) && self.has_permission(store, source)
    }

    fn reads_all_keys(self, store: &Store, source: &OutputSource<'_>) -> bool {
        let may_read =
            |key: &String| may_read_all(store, self.caller, (source.group.api, key), true);
        source.keys.iter().all(may_read)
    }

    /// Returns whether the caller may write the definition of a site's service, and so is root on its hosts.
    fn applies(self, store: &Store, group: &Group) -> bool {
        let site = group.to_site().filter(|_| store.access().enabled);
        site.is_some_and(|site| {
            let key = layout::hook_key(site, &group.hook);
            may_use_key(store, self.caller, Permission::Write, Api::V2, &key)
        })
    }
}

impl OutputSource<'_> {
    /// Returns false only for a site's service that lists no secret. Other hooks do not declare theirs.
    pub(super) fn may_have_secrets(&self) -> bool {
        self.group.to_site().is_none_or(|site| {
            let prefix = layout::secrets_prefix(site, &self.group.hook);
            self.keys.contains(&prefix)
        })
    }
}

/// Returns the identifier of the hook `name` that watches `keys`.
pub(super) fn to_group(name: &str, api: Api, keys: &[String]) -> Group {
    Group::new(api, keys.first().map_or("", String::as_str), name)
}

/// Masks the secrets of the hook's site, or else the secret values among its keys. A host knows only
/// the secrets in the hook's own files.
pub(super) fn mask_secrets(store: &Store, source: &OutputSource<'_>, output: &str) -> String {
    if let Some(site) = source.group.to_site() {
        return store.collect_site_secrets(site).mask(output);
    }

    let mut secrets = Secrets::default();
    for secret in store.list_secret_values(source.group.api, source.keys) {
        secrets.add_text(&secret.value.to_text());
    }
    secrets.mask(output)
}

/// Returns whether `output`, from a failure at `index`, may quote a secret that nobody can mask any more. That is so if
/// a secret has replaced a value which the host did not mask, as when a key gets its mark together with a new value.
pub(super) fn may_quote_replaced_secret(
    store: &Store,
    source: &OutputSource<'_>,
    output: &StepOutput,
    index: u64,
) -> bool {
    // The hosts of a site know all its secrets.
    if source.group.to_site().is_some() {
        return false;
    }

    let secrets = store.list_secret_values(source.group.api, source.keys);
    secrets.iter().any(|secret| {
        let is_masked = output
            .masked_keys
            .iter()
            .any(|key| key.as_bytes() == &*secret.key);
        secret.modified > index && !is_masked
    })
}
