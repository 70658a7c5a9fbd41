//! The systemd units of a plan. `install::units` determines them, and acts on them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::Mutex;

use crate::hook::output::Signature;

/// The decisions about a hook's units for one turn.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnitTurn {
    pub(crate) change: UnitChange,
    /// Whether the hook's command restarts or reloads the units. Otherwise the unit planner takes its place.
    pub(crate) runs_command: bool,
    /// Whether the turn interrupts the service, so that the host leaves its balancers.
    pub(crate) withdraws: bool,
    /// Whether all listed units are running, and keep running.
    pub(crate) only_reloads: bool,
    pub(crate) runs_before_start: bool,
    /// The droppable parts that must pass the health check with their changed files, if they stay wanted.
    pub(crate) changed_parts: Vec<String>,
}

/// The planner's input: a service's units, its files, and the paths that have changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnitChange {
    /// The units that the hook restarts or reloads, in their order.
    pub(crate) listed: Vec<String>,
    /// All paths of the service.
    pub(crate) shipped: BTreeSet<PathBuf>,
    /// The paths that have changed since the units last loaded their files.
    pub(crate) changed: BTreeSet<PathBuf>,
    /// Whether a reload is enough for a unit whose own files are unchanged.
    pub(crate) reloads: bool,
    /// Whether the listed units must also start at boot.
    pub(crate) enables: bool,
    /// Whether a hand-written hook names the units. A unit that is turned off then stays so, and the
    /// activation checks that the others survive, because no health check follows.
    pub(crate) is_hand_written: bool,
    /// The units that ran before the change, and that a failed attempt may have stopped.
    pub(crate) ran_before: BTreeSet<String>,
    /// The listed units that the change creates. They are enabled and started even for a hand-written hook.
    pub(crate) created: BTreeSet<String>,
    /// Whether the turn returns to the last good files, and so may remove a listed unit.
    pub(crate) is_return: bool,
    /// The parts that a listed unit wanted before the change, and that it may no longer want afterwards.
    pub(crate) droppable: BTreeSet<String>,
}

/// The metadata that a hook's unit files had at the hook's last `daemon-reload`.
///
/// `NeedDaemonReload` is no substitute, because it describes only one unit. A template or a drop-in
/// for a whole type has no such unit.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnitFiles(pub(crate) Arc<Mutex<Signature>>);
