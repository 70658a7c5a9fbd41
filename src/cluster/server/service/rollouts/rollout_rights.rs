//! Checks a caller's permissions for rollouts and drains, and filters listings down to what the
//! caller may read.

use std::sync::Arc;

use oxetcd_base::access::host_variable::HOST;
use oxetcd_base::access::ranges::{KeyRange, Permission};
use oxetcd_base::access::{Need, Principal, site_layout as layout};
use oxetcd_base::api::Api;
use oxetcd_fleet::report::Role;
use oxetcd_fleet::report::table::HeardReport;
use oxetcd_fleet::rollout::{
    Condition, Gap, Group, KeyScope, ListedRollout, Obstacle, Overview, Refusal, RolloutStep,
    StepTrust,
};
use oxetcd_lifecycle::membership::queue::list_records;
use oxetcd_store::{Path, Store};

use crate::service::Scope;
use crate::service::keys::rights::may_read;

/// Lists the rollouts that the caller is allowed to see.
///
/// A rollout is visible if the caller can read one of its keys. It is also visible if its keys
/// overlap a requested prefix of the same keyspace, and the caller can read below that prefix,
/// or if it watches a requested key that the caller can read.
pub(in crate::service) fn list_visible(
    store: &Store,
    caller: &Principal,
    prefixes: &[(Api, String)],
) -> Overview {
    let mut overview = list_records(store);

    let readable = Vec::from_iter(
        prefixes
            .iter()
            .filter(|(api, key)| may_use_below(store, caller, Permission::Read, *api, key)),
    );
    let readable_keys = Vec::from_iter(
        prefixes
            .iter()
            .filter(|(api, key)| may_read_value(store, caller, *api, key)),
    );
    overview.rollouts.retain(|rollout| {
        let scope = KeyScope::below(rollout.group.api, &rollout.keys);
        rollout
            .keys
            .iter()
            .any(|key| may_follow(store, caller, rollout.group.api, key))
            || readable_keys
                .iter()
                .any(|(api, key)| scope.watches(*api, key))
            || readable
                .iter()
                .any(|(api, prefix)| *api == rollout.group.api && rollout.overlaps(prefix))
    });

    if !may_read_drains(store, caller) {
        overview.drains.clear();
        overview.out.clear();
        overview.reboots.clear();
        overview.instances.clear();
        mask_instances(
            store,
            caller,
            overview
                .rollouts
                .iter_mut()
                .flat_map(list_reasons)
                .collect(),
        );

        // A halt that was migrated from old data may contain the failed command's output. Remove that
        // output, because only root may read it.
        for rollout in &mut overview.rollouts {
            for halt in rollout.halt.iter_mut().chain(&mut rollout.ended_halt) {
                halt.is_output_withheld = halt.output.take().is_some();
            }
        }

        for rollout in &mut overview.rollouts {
            redact(store, caller, rollout);
        }
    }
    overview
}

/// Masks the keys of service instances in `texts`, unless the caller may read them. Such a key can
/// reveal an address, so `/services/web/10.0.0.1` becomes `/services/web/*`.
pub(in crate::service) fn mask_instances(
    store: &Store,
    caller: &Principal,
    mut texts: Vec<&mut String>,
) {
    texts.retain(|text| text.contains('/'));

    // Mask longer keys first, because one key can be a prefix of another. Otherwise, masking
    // `/web/10.0.0.1` would turn `/web/10.0.0.123` into `/web/*23`.
    let mut instances = Vec::from_iter(store.records().state().list_instances());
    instances.sort_by_key(|(_, key, _)| std::cmp::Reverse(key.len()));

    for (host, key, _) in instances {
        let key = format!("/{key}");
        let (directory, name) = key.rsplit_once('/').unwrap_or_default();
        // Leave the key visible if it ends in the host's name, because the caller can see host
        // names anyway.
        if name == host || may_read_instance(store, caller, directory, &key) {
            continue;
        }

        for text in texts.iter_mut().filter(|text| text.contains(&key)) {
            **text = text.replace(&key, &format!("{directory}/*"));
        }
    }
}

/// Returns whether the caller may read an instance's key in each keyspace that has its service.
pub(in crate::service) fn may_read_instance(
    store: &Store,
    caller: &Principal,
    directory: &str,
    key: &str,
) -> bool {
    // The records do not name the keyspace, and the key itself may be withdrawn. A v2 directory
    // outlasts its keys, so a service without one is in v3.
    let is_in_v2 = Path::parse(directory).is_ok_and(|path| store.is_directory(&path));
    let siblings = KeyRange::prefix(format!("{directory}/").as_bytes());
    let is_in_v3 = !is_in_v2 || store.keyspace().has_keys(&siblings);

    let is_readable = |api| may_use_key(store, caller, Permission::Read, api, key);
    (!is_in_v2 || is_readable(Api::V2)) && (!is_in_v3 || is_readable(Api::V3))
}

/// Lists the rollout's messages that may mention a service instance's key, so that the key can be
/// masked for callers who may not read it.
fn list_reasons(rollout: &mut ListedRollout) -> Vec<&mut String> {
    let halts = rollout.halt.iter_mut().chain(&mut rollout.ended_halt);
    let mut texts = Vec::from_iter(halts.map(|halt| &mut halt.reason));

    for host in &mut rollout.hosts {
        texts.extend(&mut host.reason);
        texts.extend(&mut host.wait_reason);
        texts.extend(host.service_fault.as_mut().map(|fault| &mut fault.reason));

        if let Some(Obstacle::Halted { reason, .. }) = &mut host.waits_for {
            texts.push(reason);
        }
        if let Some(blocker) = &mut host.blocker {
            texts.push(&mut blocker.reason);
            texts.extend(&mut blocker.consequence);
        }
    }
    texts
}

/// Clears the digests of key values from a listed rollout, because a digest can confirm a guessed
/// value. A digest is kept if the caller may read all keys that it covers.
fn redact(store: &Store, caller: &Principal, listed: &mut ListedRollout) {
    let group = &listed.group;
    let hooks = store.records().list_hooks(group);
    let is_hidden = |extra_keys: &[String], recursive| {
        let mut keys = extra_keys.iter().chain([&group.key]);
        !keys.all(|key| may_read_all(store, caller, (group.api, key), recursive))
    };

    for (host, (_, hook)) in listed.hosts.iter_mut().zip(hooks) {
        if !host.is_held() && is_hidden(hook.keys, hook.recursive) {
            host.state.clear();
        }
    }

    if is_hidden(&store.records().list_halt_keys(group), true) {
        for halt in listed.halt.iter_mut().chain(&mut listed.ended_halt) {
            halt.state.clear();
        }
    }
}

/// Returns whether the caller may read all data that a hook on `key` sees: the key's value, and any
/// watched keys below it.
pub(in crate::service) fn may_read_all(
    store: &Store,
    caller: &Principal,
    (api, key): (Api, &str),
    recursive: bool,
) -> bool {
    let may_read_key = may_read_value(store, caller, api, key);
    let has_value = match api {
        Api::V2 => store.peek(key).is_some_and(|node| !node.is_directory()),
        Api::V3 => has_key(store, api, key),
    };
    let has_keys_below =
        api == Api::V3 && recursive && check_gap(store, api, key, Gap::Below).is_err();

    let reads_only_value = has_value && !has_keys_below;
    (may_read_key || !has_value)
        && (reads_only_value || may_use_below(store, caller, Permission::Read, api, key))
}

/// Returns whether the caller may read the value of `key`.
pub(in crate::service) fn may_read_value(
    store: &Store,
    caller: &Principal,
    api: Api,
    key: &str,
) -> bool {
    match api {
        Api::V2 => Path::parse(key).is_ok_and(|key| may_read(store, caller, &key, Scope::Key)),
        Api::V3 => may_use_key(store, caller, Permission::Read, api, key),
    }
}

/// Returns whether the caller has `permission` for all keys below `key`.
pub(super) fn may_use_below(
    store: &Store,
    caller: &Principal,
    permission: Permission,
    api: Api,
    key: &str,
) -> bool {
    let below = format!("{}/", key.trim_end_matches('/'));
    match api {
        // Check access to a key literally named `<key>/*`. Only a wildcard permission that covers
        // the whole directory matches that name.
        Api::V2 => may_use_key(store, caller, permission, api, &format!("{below}*")),
        Api::V3 => store
            .rights(caller)
            .is_ok_and(|rights| rights.permits(permission, &KeyRange::prefix(below.as_bytes()))),
    }
}

pub(in crate::service) fn may_use_key(
    store: &Store,
    caller: &Principal,
    permission: Permission,
    api: Api,
    key: &str,
) -> bool {
    match api {
        Api::V2 => {
            let need = if permission == Permission::Read {
                Need::Read
            } else {
                Need::Write
            };
            store.hosts().admits(caller) && store.access().allows(store.subject(caller), need, key)
        }
        Api::V3 => store
            .rights(caller)
            .is_ok_and(|rights| rights.permits_key(permission, key.as_bytes())),
    }
}

/// Returns whether the caller speaks for the announcement `key`. A worker still does so for the
/// instance of a service that is leaving it.
pub(super) fn may_announce(store: &Store, caller: &Principal, api: Api, key: &str) -> bool {
    may_use_key(store, caller, Permission::Write, api, key)
        || api == Api::V2 && store.subject(caller).is_own_instance(key)
}

/// Returns whether a worker may send `step` for a site's service that it can no longer read. It
/// may leave the rollout, and finish or roll back a change that it has begun.
pub(super) fn may_wind_up(
    store: &Store,
    caller: &Principal,
    group: &Group,
    step: &RolloutStep,
) -> bool {
    let Some((worker, _)) = store.subject(caller).to_worker() else {
        return false;
    };
    if !group.to_site().is_some_and(|site| store.has_site(site)) {
        return false;
    }

    let is_unfinished = store
        .records()
        .state()
        .participant(worker.name, group)
        .is_some_and(|participant| {
            participant.is_changing() || participant.has_turn() || participant.is_broken()
        });
    match step {
        RolloutStep::Leave => true,
        RolloutStep::Ask { condition, .. } => is_unfinished && *condition == Condition::Unfinished,
        RolloutStep::Applied { .. } | RolloutStep::Failed { .. } | RolloutStep::Unable { .. } => {
            is_unfinished
        }
    }
}

/// Lists prefixes that cover all keys that `sender` may read as `host`, and possibly further keys.
pub(in crate::service) fn list_readable_prefixes(
    store: &Store,
    sender: &Principal,
    host: &str,
) -> Vec<(Api, String)> {
    let mut prefixes = list_granted_prefixes(store, sender, host, Permission::Read);

    if let Some((worker, grants)) = store.subject(sender).to_worker() {
        for (site, ..) in grants.list_assigned(worker) {
            prefixes.push((Api::V2, format!("{}/{site}/", layout::SITES_PREFIX)));
            prefixes.push((Api::V2, layout::instances_prefix(site, "")));
        }
    }
    prefixes
}

/// Lists prefixes that cover all keys for which the roles of `sender` have `permission`, which is to read or to write.
pub(in crate::service) fn list_granted_prefixes(
    store: &Store,
    sender: &Principal,
    host: &str,
    permission: Permission,
) -> Vec<(Api, String)> {
    let granted = store.access().permissions(sender);
    let patterns = if permission == Permission::Write {
        granted.write
    } else {
        granted.read
    };

    let mut prefixes = Vec::new();
    for pattern in patterns {
        prefixes.push((Api::V2, pattern.trim_end_matches('*').replace(HOST, host)));
    }

    if let Ok(rights) = store.rights(sender) {
        if rights.is_all() {
            prefixes.push((Api::V3, String::new()));
        }
        for range in rights.granted(permission) {
            prefixes.push((Api::V3, find_common_prefix(&range)));
        }
    }
    prefixes
}

/// Returns a text with which all keys of `range` begin.
fn find_common_prefix(range: &KeyRange) -> String {
    let length = if range.is_open() {
        0
    } else if range.end.is_empty() || *range == KeyRange::prefix(&range.key) {
        range.key.len()
    } else {
        let pairs = range.key.iter().zip(range.end.iter());
        pairs.take_while(|(first, end)| first == end).count()
    };

    let text = range.key[..length].utf8_chunks().next();
    text.map_or("", |chunk| chunk.valid()).to_owned()
}

/// Returns whether the caller may pause a rollout. This requires write access to the key that
/// identifies the rollout, or to all keys below that key.
pub(super) fn may_pause(store: &Store, caller: &Principal, group: &Group) -> bool {
    may_use_key(store, caller, Permission::Write, group.api, &group.key)
        || may_use_below(store, caller, Permission::Write, group.api, &group.key)
}

/// Returns the identity of the host that sent a status report, for permission checks. Returns
/// `None` if the report is untrusted, and must not influence rollouts or drains.
pub(in crate::service) fn identify_sender(store: &Store, heard: &HeardReport) -> Option<Principal> {
    let report = &heard.report;
    let is_open = !store.access().enabled;

    // Trust a report with the role `Member`, because other hosts cannot submit that role. Keep
    // trusting it after the member is removed, so that the cluster still notices if that host stops
    // reporting.
    if report.role == Role::Member {
        return Some(Principal::Root);
    }

    if let Some(host) = store.hosts().get(&report.name) {
        // With access control on, reject an unauthenticated report, because it was sent before this
        // host enrolled.
        let is_own = is_open || heard.is_proven == Some(true);
        let is_worker = host.is_valid_worker();
        let identity = Arc::new(host.enrolment.identity.clone());
        return (is_own && is_worker).then_some(Principal::Host(identity));
    }

    let is_proven_standby = report.role == Role::Standby && heard.is_proven == Some(true);
    (is_open || is_proven_standby).then_some(Principal::Root)
}

/// Selects the trusted reports, each with the identity of its sender.
pub(in crate::service) fn select_trusted<'a>(
    store: &Store,
    reports: &'a [HeardReport],
) -> impl Iterator<Item = (&'a HeardReport, Principal)> {
    reports
        .iter()
        .filter_map(move |heard| Some((heard, identify_sender(store, heard)?)))
}

pub(in crate::service) fn to_trust(store: &Store, caller: &Principal) -> StepTrust {
    if !store.access().enabled {
        StepTrust::Open
    } else if matches!(caller, Principal::Host(_)) || may_read_drains(store, caller) {
        StepTrust::Proven
    } else {
        StepTrust::Unproven
    }
}

pub(in crate::service) fn may_read_drains(store: &Store, caller: &Principal) -> bool {
    !store.access().enabled || store.access().allows(caller, Need::ChangeCluster, "")
}

/// Fails if a host lacks read permissions, and its copy of the keys could therefore be incomplete
/// or stale. `gap` says what the host could not read or watch.
///
/// The cluster would mistake such a copy for a change to the keys, and would wrongly resume a
/// halted rollout.
pub(super) fn check_gap(store: &Store, api: Api, key: &str, gap: Gap) -> Result<(), Refusal> {
    let keyspace = store.keyspace();
    let below = format!("{}/", key.trim_end_matches('/'));
    let may_differ = match (api, gap) {
        (_, Gap::Stale) => true,
        (Api::V2, _) => Path::parse(key).is_ok_and(|key| store.is_directory(&key)),
        (Api::V3, Gap::Key) => has_key(store, api, key),
        (Api::V3, Gap::Below) => keyspace.has_keys(&KeyRange::prefix(below.as_bytes())),
    };
    if !may_differ {
        return Ok(());
    }

    let grant = match api {
        Api::V2 => format!("{below}*"),
        Api::V3 => format!("the prefix {key}"),
    };
    Err(Refusal::Unreadable(api.label(key), grant))
}

/// Returns whether `key` is a directory of v2, or a prefix of v3 with keys.
pub(in crate::service) fn has_keys_below(store: &Store, api: Api, key: &str) -> bool {
    check_gap(store, api, key, Gap::Below).is_err()
}

pub(in crate::service) fn has_key(store: &Store, api: Api, key: &str) -> bool {
    match api {
        Api::V2 => store.peek(key).is_some(),
        Api::V3 => {
            let range = KeyRange::single(key.to_owned().into());
            store.keyspace().has_keys(&range)
        }
    }
}

/// Returns whether the caller may read either `key` itself or the keys below it.
pub(in crate::service) fn may_follow(
    store: &Store,
    caller: &Principal,
    api: Api,
    key: &str,
) -> bool {
    match api {
        Api::V2 => {
            Path::parse(key).is_ok_and(|key| may_read(store, caller, &key, Scope::Directory))
        }
        Api::V3 => store.rights(caller).is_ok_and(|rights| {
            let below = format!("{}/", key.trim_end_matches('/'));
            rights.permits_key(Permission::Read, key.as_bytes())
                || rights.permits(Permission::Read, &KeyRange::prefix(below.as_bytes()))
        }),
    }
}
