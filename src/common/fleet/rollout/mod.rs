//! The messages and replicated records of rollouts, drains and reboots. This module does no I/O.
//!
//! Terms:
//!
//! - A *rollout* applies a key change to a few hosts at a time.
//! - A *turn* is a host's permission to disrupt its services.
//! - A *step* is a message in which a host requests a turn or reports a result.
//! - A rollout *halts* if a host fails because of the change.
//! - A host that fails for another reason is *set aside*: the rollout continues without it.
//! - A *follower* is a hook that watches service announcements, such as a load balancer's hook.
//!
//! Submodules:
//!
//! - `step`, `queue_status`: the messages between a host and the cluster.
//! - `baseline`, `cause`: a host's health before its turn, and the type of a failure.
//! - `view`: the identifier of a version of the keys.
//! - `change`: the requests that modify the records.
//! - `overview`: the records as the API shows them.
//! - `scope`: the keys that a hook watches.
//! - `progress`: a host's report about a state hook.
//! - `order`: the order among hooks that `after` defines.
//! - `outcome`: the result of a key change.
//! - `restart`: the request to run a hook's command without a change.
//! - `change_queue`: the open key changes that a guarded change waits for.
//! - `state`: the replicated records. Their rules are in
//!   `oxetcd_rollout::coordinator`, which runs on the leader.
//! - `history`, `presence`: the coordinator's view of past key changes, and of announced services.
//! - `placement`: the hosts to which a site assigns each service.
//! - `untried`: the steps that an edit of a hook makes necessary.
//! - `instances`: the grouping of announced keys into services.
//! - `semaphore`: the value of the reboot lock.
//! - `advice`: the `etcdctl` commands that messages suggest.

pub mod advice;
mod baseline;
mod cause;
pub mod change;
mod change_queue;
pub mod history;
pub mod instances;
pub mod order;
mod outcome;
pub mod overview;
mod pace;
pub mod placement;
pub mod presence;
pub mod progress;
mod queue_status;
mod restart;
mod scope;
pub mod semaphore;
pub mod state;
mod step;
mod untried;
mod view;

pub use baseline::{Baseline, EarlierHealth};
pub use cause::{CauseKind, FailureCause, HealthResult, TurnStep};
pub use change::{Change, FleetRequest, REASON_MAX, Refusal};
pub use change_queue::{
    ChangeQueue, ChangeQueueQuery, OpenChange, OpenState, QueuedJob, UnrecordedWrite,
};
pub use instances::{
    ListAnnounced, MinHealthy, is_same_service, matches_service_name, name_service, to_service_keys,
};
pub use outcome::{
    AutomaticUndo, ChangeOutcome, ChangeProgress, HookResult, HookStage, ListedChange,
    ProgressQuery, Supersession, Suspect, UndoLeftover,
};
pub use overview::{
    HostDrains, ListedHalt, ListedHost, ListedRollout, Overview, OwnName, OwnRecords,
};
pub use pace::{AtOnce, Pace, TurnStage};
pub use progress::HookProgress;
pub use queue_status::{
    HookFacts, ListedBlocker, OUTPUT_BYTES_MAX, OutCause, QueuePlace, QueueStatus, RebootQueueing,
    RebootRequest, RolloutQuery, StepOrigin, StepOutput, StepTrust, TurnTerms, TurnWatch,
    to_idle_interval,
};
pub use restart::{HostRestart, Restart, RestartRequest};
pub use scope::{KeyScope, WholeChangeQuery};
pub use step::{
    Cause, Condition, DrainCommand, HostStep, Obstacle, OperatorCommand, Phase, REBOOT_LOCK,
    Request, Response, RolloutStep, Verdict,
};
pub use untried::UntriedSteps;
pub use view::{Gap, Group, View};
