//! Builds the commands that install a service's packages, and that start their daemons later.
//!
//! The scripts and their files are in the directory `.packages`, which all hooks share.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use oxetcd_system::host::atomic_file;

use super::directory::locate_directory;
use super::inventory::{Inventory, query};
use super::migrate;
use super::owed_starts::OwedStarts;
use crate::hook::output::WriteError;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::unconfined;
use crate::hook::record::state_file::list_passed_hooks;

/// The name and the text of each script. They cannot be in /run, which may be mounted with `noexec`.
const SCRIPTS: [(&str, &str); 2] = [
    (INSTALLER, include_str!("packages.sh")),
    ("bin/systemctl", include_str!("systemctl.sh")),
];
const INSTALLER: &str = "packages.sh";

impl StatePlan {
    /// Returns whether a package has asked to restart one of the service's units, and no turn has passed since.
    pub(crate) fn owes_restart(&self) -> bool {
        locate_skipped(self).exists()
    }

    pub(crate) fn forget_owed_restart(&self) {
        // Ignore an error, which only turns the next reload into a restart.
        let _ = fs::remove_file(locate_skipped(self));
    }
}

/// Writes the scripts, and returns the command that installs the packages which `inventory` lacks.
/// That command also finishes an interrupted installation.
pub(crate) fn to_install_command(
    plan: &StatePlan,
    inventory: &Inventory,
) -> Result<Vec<String>, WriteError> {
    let directory = locate_directory(&plan.state);
    write_scripts(&directory).map_err(|error| WriteError::new(&directory, error))?;

    // An upgrade of any service's package would restart its daemon outside a turn.
    let passed = list_passed_hooks(&plan.state);
    let mut listed = BTreeSet::from_iter(plan.hook.packages().iter().cloned());
    let mut units = BTreeSet::from_iter(plan.hook.site_units().iter().cloned());
    for hook in &passed {
        listed.extend(hook.packages().iter().cloned());
        units.extend(hook.site_units().iter().cloned());
    }
    listed.retain(|package| inventory.has(package));

    let isolation = match unconfined::choose_unit(&plan.name, &plan.state) {
        Some(_) => "unit",
        None => "session",
    };

    let mut words = to_command(plan, "install");
    words.extend([
        inventory.manager.to_owned(),
        isolation.to_owned(),
        locate_held(plan).display().to_string(),
        Vec::from_iter(listed).join(" "),
        inventory.list_missing(plan.hook.packages()).join(" "),
        plan.hook.site_units().join(" "),
        Vec::from_iter(units).join(" "),
    ]);
    Ok(words)
}

/// Returns text that changes as an installation proceeds. `state` is the state file of any hook.
pub(super) fn measure_progress(state: &Path) -> String {
    let script = locate_directory(state).join(INSTALLER);
    query("/bin/sh", &[&script.to_string_lossy(), "measure"])
}

/// Queues the daemons that this turn must start, whichever service has installed their packages.
pub(super) fn queue_owed_starts(plan: &StatePlan) -> Result<(), WriteError> {
    let units = Vec::from_iter(OwedStarts::read(plan)?.units);
    let held = locate_held(plan);
    let written = if units.is_empty() {
        atomic_file::remove_if_exists(&held)
    } else {
        fs::write(&held, units.join("\n") + "\n")
    };
    written.map_err(|error| WriteError::new(&held, error))
}

/// Returns the command that starts the queued daemons, if there are any.
/// It starts neither the `awaited` units, nor a unit that would start one of them.
pub(super) fn to_release_command(plan: &StatePlan, awaited: &[String]) -> Option<Vec<String>> {
    let held = locate_held(plan);
    if held.metadata().ok()?.len() == 0 {
        return None;
    }

    let mut words = to_command(plan, "release");
    words.push(held.display().to_string());
    words.extend_from_slice(awaited);
    Some(words)
}

fn locate_held(plan: &StatePlan) -> PathBuf {
    locate_directory(&plan.state).join(format!("{}.held", plan.name))
}

/// Returns the file in which the installation lists the restarts that it has left to the turn.
fn locate_skipped(plan: &StatePlan) -> PathBuf {
    locate_directory(&plan.state).join(format!("{}.held.skipped", plan.name))
}

fn to_command(plan: &StatePlan, function: &str) -> Vec<String> {
    let script = locate_directory(&plan.state).join(INSTALLER);
    let script = script.display().to_string();
    vec!["/bin/sh".to_owned(), script, function.to_owned()]
}

fn write_scripts(directory: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700);
    builder.create(directory.join("bin"))?;
    migrate::create_owed_directory(directory)?;

    for (name, text) in SCRIPTS {
        atomic_file::write(&directory.join(name), text.as_bytes(), 0o700)?;
    }
    Ok(())
}
