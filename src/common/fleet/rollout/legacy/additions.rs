//! The records that cluster version 5 adds.

use crate::rollout::{Cause, StepTrust, View};

/// The part of a registration that cluster version 5 adds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HookStanding {
    pub trust: StepTrust,
    /// The digest of the hook's file; none for an agent of 0.2.0.
    pub file: Option<String>,
    /// The digest of the hook's file when it last passed.
    pub good_file: Option<String>,
    /// The hook's keys besides that of the rollout.
    pub keys: Vec<String>,
    /// The labels of the keys that hold the hook's templates.
    pub source_keys: Vec<String>,
    /// The keys that the host announced before its turn.
    pub services: Vec<String>,
    pub confirmed: u64,
    /// The last view that passed.
    pub good: Option<View>,
    /// The view that it waits to apply, with `ticket`. That of the registration may be an earlier one that has failed.
    pub wanted: Option<View>,
    /// Its place, which holds up no other waiter while `wanted` is none.
    pub ticket: Option<QueueTicket>,
    /// Whether it has never passed.
    pub is_new: bool,
    /// Whether it has no live service, and so needs no turn.
    pub is_idle: bool,
    /// Whether the hook reports that its service is down.
    pub is_broken: bool,
    /// Whether it has failed with the wanted state, and has nothing to go back to.
    pub is_retry: bool,
    /// Whether it has not caught up since its host was resumed.
    pub is_behind: bool,
}

/// The part of a halt that cluster version 5 adds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HaltDetail {
    /// Seconds since 1970.
    pub time: u64,
    pub step: String,
    pub output: String,
    /// The standing of the failed host at that time.
    pub trust: StepTrust,
    pub file: Option<String>,
    pub keys: Vec<String>,
    pub is_new: bool,
    /// The digests of the other hosts' edited hook files, which may have the same mistake as `file`.
    pub suspect_files: Vec<String>,
    /// Whether its host has passed with another hook file, so that it halts only the hosts with `file` or a suspect one.
    pub is_of_file: bool,
}

/// A place in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueTicket {
    /// The revision of the first request.
    pub number: u64,
    pub overtaken: u8,
}

/// A host from the beginning of a drain until its services are back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostAbsence {
    /// The revision at which a drain last began or ended, and the cause of that drain.
    pub revision: u64,
    pub cause: Cause,
    pub services: Vec<String>,
    /// Whether an operator lets the others go on without it.
    pub is_released: bool,
}

/// A reboot that waits for room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedReboot {
    pub ticket: QueueTicket,
    pub services: Vec<String>,
    pub is_trusted: bool,
}
