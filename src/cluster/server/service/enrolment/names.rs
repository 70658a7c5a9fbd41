//! Keeps host names unique. Decides who may enrol under a name, and stops a cloned host from using
//! the rollout turn of another host with the same name.

use std::time::Duration;

use oxetcd_base::access::hosts::HostRefusal;
use oxetcd_base::cluster::{Address, peer_address};
use oxetcd_fleet::report::instance::Instance;
use oxetcd_fleet::rollout::{Condition, Group, Obstacle, Refusal, Request, RolloutStep, Verdict};
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_store::Store;

use super::hosts::{HostError, SILENCE};
use crate::service::{Service, unix_time};

/// The longest time to wait for a silent daemon that holds a rollout turn. After this time, another
/// daemon with the same host name can take over the turn.
///
/// This limit applies only if the second daemon's request cannot take a service down.
const HARMLESS_WAIT_MAX: Duration = Duration::from_secs(15 * 60);

/// The allowance for clock skew and delays when comparing a daemon's start time with the time at
/// which a rollout turn was granted.
const GRANT_TIME_TOLERANCE: Duration = Duration::from_secs(10);

/// The identity of the host that sent a request.
pub(crate) struct OwnHost {
    pub(crate) name: String,
    /// The daemon process that sent the request. It tells apart hosts cloned from one disk.
    ///
    /// `None` if the sender is a client or a member. Cloned members are
    /// detected by `Core::is_copy` instead.
    pub(crate) instance: Option<Instance>,
}

impl Service {
    /// Returns the peer address and the client address of each member.
    pub(crate) fn list_member_addresses(&self) -> Vec<Address> {
        let applied = self.applied();
        let members = applied.store.members();
        let urls = members.flat_map(|member| [&member.peer_url, &member.client_url]);
        urls.flat_map(|url| Address::parse(url)).collect()
    }

    pub(crate) fn is_member_name(&self, name: &str) -> bool {
        self.applied().store.has_member_named(name)
    }

    /// Returns the host part of a member's peer address.
    pub(crate) fn find_member_address(&self, name: &str) -> Option<String> {
        let applied = self.applied();
        let member = applied.store.members().find(|member| member.name == name)?;
        Some(peer_address(&member.peer_url).ok()?.host)
    }

    /// Returns whether `name` belongs to a member or an enrolled host. An unauthenticated worker is
    /// not allowed to use those names.
    pub(crate) fn is_proved_name(&self, name: &str) -> bool {
        self.is_member_name(name) || self.hosts().get(name).is_some()
    }

    /// Checks that a host may enrol as `name`. Fails if a member or a standby already uses that
    /// name.
    pub(super) async fn check_name_is_free(
        &self,
        reports: &Reports,
        name: &str,
    ) -> Result<(), HostError> {
        if self.is_member_name(name) {
            return Err(HostRefusal::Member(name.to_owned()).into());
        }
        if self.hosts().get(name).is_none() && reports.has_standby(name, SILENCE).await {
            return Err(HostError::NameInUse(name.to_owned()));
        }
        Ok(())
    }
}

/// Blocks a rollout request if another daemon with the same host name, such as a clone, might hold
/// the turn. Returns the verdict for a blocked request, or `None` to let it proceed.
pub(in crate::service) async fn fence_copies(
    store: &Store,
    reports: &Reports,
    host: &OwnHost,
    (group, request): (&Group, &Request),
) -> Result<Option<Verdict>, Refusal> {
    let name = &host.name;
    let records = store.records();
    if store.has_member_named(name) {
        return Ok(None);
    }
    if request.seen > records.revision() {
        return Ok(Some(Verdict::Outdated));
    }

    reports.hear(name, host.instance);
    let hook = records.find_hook(group, name);
    let condition = match request.step {
        RolloutStep::Ask { condition, .. } => Some(condition),
        RolloutStep::Applied { .. }
        | RolloutStep::Failed { .. }
        | RolloutStep::Unable { .. }
        | RolloutStep::Leave => None,
    };

    let is_instance_unknown =
        host.instance.is_none() || hook.is_some_and(|hook| hook.has_turn && hook.holder.is_none());
    let is_working_copy = condition == Some(Condition::Working) && reports.is_contested(name);
    if is_instance_unknown && is_working_copy {
        return Err(Refusal::Copied(name.clone()));
    }

    let is_other = |holder: &u64| host.instance.is_none_or(|sender| sender.id != *holder);
    let Some(holder) = hook.and_then(|hook| hook.holder).filter(is_other) else {
        // Allow the request, because no other daemon is known to hold the turn. This is safe even
        // if another daemon gets the turn right after this check. That updates the host's rollout
        // record, and requests based on the old record are rejected as outdated.
        return Ok(None);
    };

    // Another daemon with the sender's host name holds the turn. Choose how long that daemon must
    // be silent before it is presumed to have exited.
    let uptime = host.instance.map_or(Duration::ZERO, |sender| sender.uptime);
    let required_silence = match condition {
        // A sender with an unfinished change on disk is most likely `holder` after a restart. Wait
        // only for the minimum time that `has_ended` always enforces.
        Some(Condition::Unfinished) => Duration::ZERO,
        // Require silence for the sender's whole uptime. If both daemons ran at the same time, the
        // sender is a clone, not a restart of `holder`.
        Some(Condition::Working) => uptime,
        // Cap the required silence, because a first run or a status report takes no service down.
        // The uptime grows as fast as the silence, so an uncapped wait might never end.
        Some(Condition::New) | None => uptime.min(HARMLESS_WAIT_MAX),
    };

    // Make the sender wait while `holder` might be alive.
    //
    // If the host is known to have a clone (`is_working_copy`), make the sender wait even after
    // `holder` has exited. A hook's command can outlive the daemon, so it might still be running on
    // the other machine.
    if is_working_copy || !reports.has_ended(name, holder, required_silence).await {
        return Ok(Some(wait_for_namesake(name, &request.step)));
    }

    // The daemon that held the turn has exited. This request comes either from that host after a
    // restart, or from a clone with the same host name. Check whether a clone is possible.
    let has_copies = reports
        .had_copy(name, holder)
        .unwrap_or_else(|| reports.is_contested(name) || predates_turn(store, group, name, uptime));
    // If the sender could be a clone, refuse its request, unless the request continues or ends a
    // change that the sender has already begun.
    if has_copies && !comes_from_turn(request) {
        return Err(Refusal::Copied(name.clone()));
    }
    Ok(None)
}

/// Returns the verdict that makes a hook repeat its request later, because another daemon with the
/// same host name may hold the turn.
fn wait_for_namesake(name: &str, step: &RolloutStep) -> Verdict {
    // Return `Wait` only for `Ask`, because a hook does not expect `Wait` after any other step. For
    // the other steps, return `Outdated`, which makes the hook retry after a pause.
    if matches!(step, RolloutStep::Ask { .. }) {
        Verdict::Wait(Obstacle::Busy {
            host: name.to_owned(),
            namesake: true,
        })
    } else {
        Verdict::Outdated
    }
}

/// Returns whether `request` belongs to a rollout turn that the hook has already begun. Such a
/// request either resumes an unfinished change or reports its result.
fn comes_from_turn(request: &Request) -> bool {
    match request.step {
        RolloutStep::Ask { condition, .. } => condition == Condition::Unfinished,
        RolloutStep::Applied { .. } => request.hook.as_ref().is_some_and(|facts| facts.has_held),
        RolloutStep::Failed { .. } => true,
        RolloutStep::Unable { .. } | RolloutStep::Leave => false,
    }
}

/// Returns whether the requesting daemon, which has run for `uptime`, started before host `name`
/// got its rollout turn.
///
/// If the turn went to another daemon, two daemons were using that host name at once. This suggests
/// a cloned host.
fn predates_turn(store: &Store, group: &Group, name: &str, uptime: Duration) -> bool {
    // Read the turn's start time from the store, because host reports are lost if all members
    // restart.
    let Some(participant) = store.records().state().participant(name, group) else {
        return false;
    };

    let turn_age = Duration::from_secs(unix_time().saturating_sub(participant.attempt.began.at));
    uptime > turn_age + GRANT_TIME_TOLERANCE
}
