//! Decides and records drains, which take a host out of service for maintenance or a reboot.

use oxetcd_fleet::rollout::change::{RECORDS_MAX, check_drain};
use oxetcd_fleet::rollout::state::{Absence, FleetState, Priority, QueuedReboot, Ticket};
use oxetcd_fleet::rollout::{Cause, RebootRequest, Refusal, Verdict};

use super::observations::Evidence;
use super::queue::{Answer, Queue, admit};
use super::redundancy::note_peers;

/// A request to begin a drain, or to end the drain if `reason` is `None`.
pub(super) struct DrainRequest<'a> {
    pub(super) host: &'a str,
    pub(super) cause: Cause,
    pub(super) reason: Option<&'a str>,
    pub(super) seen: u64,
    /// Whether this drain may hold up the turns and reboots of other hosts. With access control on,
    /// that requires a request from an operator or an authenticated host.
    pub(super) is_trusted: bool,
    /// Whether the operator has forced the drain. A forced drain proceeds even if it causes an
    /// outage.
    pub(super) is_forced: bool,
}

/// Drains a host or, if `drain.reason` is `None`, ends the host's drain. Before a new drain begins,
/// checks that the host's services can safely go down.
pub(super) fn set_drain(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    drain: &DrainRequest<'_>,
) -> Result<Answer, Refusal> {
    let &DrainRequest { host, cause, .. } = drain;
    if !is_current(state, drain)? {
        return Ok(Answer::outdated());
    }

    let begins = drain.reason.is_some() && !state.has_drain(host, cause);
    let answer = match cause {
        _ if !begins => Answer::accepted(),
        Cause::Operator if !drain.is_forced && has_unnoticed_recovery(state, evidence, host) => {
            Answer::blocked_by_new_leader(host)
        }
        Cause::Operator => Queue::new(state, &|directory| evidence.list_keys(directory))
            .check_drain(evidence, host, drain.is_forced),
        // A plain drain for a reboot gets no place in the queue, so it is admitted now or refused.
        Cause::Reboot => {
            let answer = admit_reboot(state, evidence, drain, true);
            // Remove the queue entry that `admit_reboot` adds as a side effect.
            state.update_host(host, |record| record.reboot = None);
            answer
        }
    };

    if answer.verdict == Verdict::Accepted {
        record_drain(state, evidence, drain);
    }
    Ok(answer)
}

/// Returns whether `host` announces an instance that the records of a new leader still show as down.
/// The safety checks would not protect that instance.
fn has_unnoticed_recovery(state: &FleetState, evidence: &Evidence<'_>, host: &str) -> bool {
    !evidence.has_fresh_reports
        && state
            .instances_of(host)
            .any(|(key, instance)| !instance.health.may_be_working() && evidence.is_announced(key))
}

/// Queues a host's reboot, and drains the host once that is safe. A request without a `reason` cancels the queued reboot.
pub(super) fn request_reboot(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    request: &RebootRequest,
) -> Result<Answer, Refusal> {
    let host = request.host.as_str();
    let drain = DrainRequest {
        host,
        cause: Cause::Reboot,
        reason: request.reason.as_deref(),
        seen: request.seen,
        is_trusted: request.origin.trust.is_trusted(),
        is_forced: false,
    };
    if !is_current(state, &drain)? {
        return Ok(Answer::outdated());
    }

    if drain.reason.is_none() {
        if state
            .hosts
            .get(host)
            .is_some_and(|record| record.reboot.is_some())
        {
            state.update_host(host, |record| record.reboot = None);
            state.drained = state.next_revision();
        }
        return Ok(Answer::accepted());
    }
    if state.has_drain(host, Cause::Reboot) {
        return Ok(Answer::accepted());
    }

    let answer = admit_reboot(state, evidence, &drain, request.is_overdue);
    if answer.verdict == Verdict::Accepted {
        record_drain(state, evidence, &drain);
        state.update_host(host, |record| record.reboot = None);
    }
    Ok(answer)
}

/// Validates a drain request, and returns whether the request is up to date. It is outdated if any
/// host's drain has changed since the sender last read the fleet's state, at revision `drain.seen`.
fn is_current(state: &FleetState, drain: &DrainRequest<'_>) -> Result<bool, Refusal> {
    check_drain(drain.host, drain.reason)?;

    let adds_record = drain.reason.is_some() && !state.hosts.contains_key(drain.host);
    if adds_record && state.hosts.len() >= RECORDS_MAX {
        return Err(Refusal::TooMany);
    }
    Ok((state.drained..=state.revision).contains(&drain.seen))
}

fn admit_reboot(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    drain: &DrainRequest<'_>,
    is_overdue: bool,
) -> Answer {
    let new = QueuedReboot {
        ticket: Ticket::new(state.next_revision()),
        is_trusted: drain.is_trusted,
        is_overridden: false,
    };
    state.update_host(drain.host, |record| {
        record.reboot.get_or_insert(new).is_trusted = drain.is_trusted
    });

    admit(state, evidence, (drain.host, None), is_overdue)
}

fn record_drain(state: &mut FleetState, evidence: &Evidence<'_>, drain: &DrainRequest<'_>) {
    let &DrainRequest { host, cause, .. } = drain;
    let revision = state.next_revision();
    let was_drained = state.has_drain(host, cause);
    let is_drained = drain.reason.is_some();

    // Make `is_current` reject older drain requests, so that a delayed one cannot undo this one.
    // This is needed even if this request changes nothing.
    state.drained = revision;
    state.update_host(host, |record| {
        record.drains.remove(&cause);
        record
            .drains
            .extend(drain.reason.map(|reason| (cause, reason.to_owned())));
    });
    if was_drained == is_drained {
        return;
    }

    if is_drained {
        note_peers(state, evidence, host);
    }
    if cause == Cause::Operator {
        state.update_hooks(host, None, |participant| {
            participant.end_turn();
            participant.revision = revision;
            if !is_drained && participant.hook.trust.is_trusted() {
                participant.priority = Priority::CatchingUp;
            }
        });
    }

    state.update_host(host, |record| {
        // Check whether an operator has told the fleet not to wait for this host
        // (`rollout release`).
        let is_released = record
            .absence
            .as_ref()
            .is_some_and(|absence| absence.is_released);
        // Keep `is_released` set if this request begins no new downtime. That is the case when a
        // reboot ends, or when a host that an operator has already drained reboots.
        let is_in_maintenance = record.drains.contains_key(&Cause::Operator);
        let stays_released =
            is_released && cause == Cause::Reboot && (!is_drained || is_in_maintenance);

        // Make the other hosts wait until this host is back in service.
        if drain.is_trusted && !stays_released {
            record.absence = Some(Absence {
                revision,
                cause,
                is_released: false,
                is_overridden: record
                    .reboot
                    .as_ref()
                    .is_some_and(|reboot| reboot.is_overridden),
            });
        }
    });
}
