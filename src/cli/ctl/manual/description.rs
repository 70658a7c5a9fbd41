//! The description of a command, as the man pages and the manual's reference show it.

use clap::Command;

use oxetcd_system::config::summary::to_text;

use crate::hook;

/// Returns the whole description of a command.
pub(super) fn describe(command: &Command) -> String {
    let text = to_text(command.get_long_about().or(command.get_about()));

    // The keys of a hook have their own page.
    text.replace(&hook::describe_file(), "etcd-hooks(5) describes the files.")
}
