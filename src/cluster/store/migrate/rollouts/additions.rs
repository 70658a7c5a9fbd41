//! The records that cluster version 5 adds.

use super::messages::{Cause, StepTrust, View};

/// The part of a registration that cluster version 5 adds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HookStanding {
    pub(super) trust: StepTrust,
    /// The digest of the hook's file; none for an agent of 0.2.0.
    pub(super) file: Option<String>,
    /// The digest of the hook's file when it last passed.
    pub(super) good_file: Option<String>,
    /// The hook's keys besides that of the rollout.
    pub(super) keys: Vec<String>,
    /// The labels of the keys that hold the hook's templates.
    pub(super) source_keys: Vec<String>,
    /// The keys that the host announced before its turn.
    pub(super) services: Vec<String>,
    pub(super) confirmed: u64,
    /// The last view that passed.
    pub(super) good: Option<View>,
    /// The view that it waits to apply, with `ticket`. That of the registration may be an earlier one that has failed.
    pub(super) wanted: Option<View>,
    /// Its place, which holds up no other waiter while `wanted` is none.
    pub(super) ticket: Option<QueueTicket>,
    /// Whether it has never passed.
    pub(super) is_new: bool,
    /// Whether it has no live service, and so needs no turn.
    pub(super) is_idle: bool,
    /// Whether the hook reports that its service is down.
    pub(super) is_broken: bool,
    /// Whether it has failed with the wanted state, and has nothing to go back to.
    pub(super) is_retry: bool,
    /// Whether it has not caught up since its host was resumed.
    pub(super) is_behind: bool,
}

/// The part of a halt that cluster version 5 adds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HaltDetail {
    /// Seconds since 1970.
    pub(super) time: u64,
    pub(super) step: String,
    pub(super) output: String,
    /// The standing of the failed host at that time.
    pub(super) trust: StepTrust,
    pub(super) file: Option<String>,
    pub(super) keys: Vec<String>,
    pub(super) is_new: bool,
    /// The digests of the other hosts' edited hook files, which may have the same mistake as `file`.
    pub(super) suspect_files: Vec<String>,
    /// Whether its host has passed with another hook file, so that it halts only the hosts with `file` or a suspect one.
    pub(super) is_of_file: bool,
}

/// A place in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueueTicket {
    /// The revision of the first request.
    pub(super) number: u64,
    pub(super) overtaken: u8,
}

/// A host from the beginning of a drain until its services are back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HostAbsence {
    /// The revision at which a drain last began or ended, and the cause of that drain.
    pub(super) revision: u64,
    pub(super) cause: Cause,
    pub(super) services: Vec<String>,
    /// Whether an operator lets the others go on without it.
    pub(super) is_released: bool,
}

/// A reboot that waits for room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct QueuedReboot {
    pub(super) ticket: QueueTicket,
    pub(super) services: Vec<String>,
    pub(super) is_trusted: bool,
}
