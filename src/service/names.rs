//! One name, one host: who may enrol under a name, and which of the daemons that share one may act in a rollout.

use std::time::Duration;

use super::hosts::{HostError, SILENCE};
use super::{Service, unix_time};
use crate::access::hosts::HostRefusal;
use crate::cluster::peer_address;
use crate::fleet::report::instance::Instance;
use crate::fleet::rollout::{Condition, Group, Obstacle, Refusal, Request, RolloutStep, Verdict};
use crate::membership::reports::Reports;
use crate::store::Store;

/// The longest silence of a holder that delays a step which takes no service down. A very late request of the holder makes its
/// successor look like a copy.
const HARMLESS_WAIT_MAX: Duration = Duration::from_secs(15 * 60);

/// The allowance for a late grant, and for the difference between the clocks of two members.
const GRANT_TIME_TOLERANCE: Duration = Duration::from_secs(10);

/// The host that a request comes from.
pub(crate) struct OwnHost {
    pub(crate) name: String,
    /// None for a member, which has no copies; for a client; and for a daemon of 0.2.0.
    pub(crate) instance: Option<Instance>,
}

impl Service {
    /// Returns whether a member has this name.
    pub(crate) fn is_member_name(&self, name: &str) -> bool {
        self.applied().store.has_member_named(name)
    }

    /// Returns the host part of a member's peer address.
    pub(crate) fn find_member_address(&self, name: &str) -> Option<String> {
        let applied = self.applied();
        let member = applied.store.members().find(|member| member.name == name)?;
        Some(peer_address(&member.peer_url).ok()?.host)
    }

    /// Returns whether a name is that of a member or an enrolled host, which a proxy cannot just claim.
    pub(crate) fn is_proved_name(&self, name: &str) -> bool {
        self.is_member_name(name) || self.hosts().get(name).is_some()
    }

    /// Fails if a member or a standby has the name under which a host wants to enrol.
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

/// Returns the verdict for a step that must have no effect, since another daemon under the same name may be in its turn.
///
/// The result holds until the step is applied: a turn that is granted meanwhile outdates the step.
pub(super) async fn fence_copies(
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

    let is_untied =
        host.instance.is_none() || hook.is_some_and(|hook| hook.has_turn && hook.holder.is_none());
    let is_working_copy = condition == Some(Condition::Working) && reports.is_contested(name);
    if is_untied && is_working_copy {
        return Err(Refusal::Copied(name.clone()));
    }

    let is_other = |holder: &u64| host.instance.is_none_or(|sender| sender.id != *holder);
    let Some(holder) = hook.and_then(|hook| hook.holder).filter(is_other) else {
        return Ok(None);
    };

    let uptime = host.instance.map_or(Duration::ZERO, |sender| sender.uptime);
    let required_silence = match condition {
        // Its disk has had the turn, whenever its daemon started.
        Some(Condition::Unfinished) => Duration::ZERO,
        Some(Condition::Working) => uptime,
        Some(Condition::New) | None => uptime.min(HARMLESS_WAIT_MAX),
    };
    // If all copies have restarted, the holder's command may still run.
    if is_working_copy || !reports.has_ended(name, holder, required_silence).await {
        return Ok(Some(wait_for_namesake(name, &request.step)));
    }

    // Where copies are known to exist, silence proves nothing, so only the hook that had the turn may end it.
    let has_copies = reports
        .had_copy(name, holder)
        .unwrap_or_else(|| reports.is_contested(name) || predates_turn(store, group, name, uptime));
    if has_copies && !comes_from_turn(request) {
        return Err(Refusal::Copied(name.clone()));
    }
    Ok(None)
}

/// Returns the verdict that makes a hook repeat its step later.
fn wait_for_namesake(name: &str, step: &RolloutStep) -> Verdict {
    // A hook pauses before it repeats an outdated report, and expects an obstacle only when it asks.
    if matches!(step, RolloutStep::Ask { .. }) {
        Verdict::Wait(Obstacle::Busy {
            host: name.to_owned(),
            namesake: true,
        })
    } else {
        Verdict::Outdated
    }
}

/// Returns whether a step continues a change that its hook has begun, or reports the result of such a change.
fn comes_from_turn(request: &Request) -> bool {
    match request.step {
        RolloutStep::Ask { condition, .. } => condition == Condition::Unfinished,
        RolloutStep::Applied { .. } => request.hook.as_ref().is_some_and(|facts| facts.has_held),
        RolloutStep::Failed { .. } => true,
        RolloutStep::Unable { .. } | RolloutStep::Leave => false,
    }
}

/// Returns whether a daemon with this uptime was already running when its name got the turn. Unlike the reports, that
/// time survives a restart of all members.
fn predates_turn(store: &Store, group: &Group, name: &str, uptime: Duration) -> bool {
    let table = store.records().table();
    let Some(participant) = table.and_then(|table| table.state().participant(name, group)) else {
        return false;
    };

    let turn_age = Duration::from_secs(unix_time().saturating_sub(participant.began_at));
    uptime > turn_age + GRANT_TIME_TOLERANCE
}
