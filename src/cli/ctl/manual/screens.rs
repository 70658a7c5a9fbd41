//! The layout of the help screens. Man pages and completions use the definitions without it.

use std::ffi::OsString;

use clap::Command;
use clap::builder::{Resettable, StyledStr};

use oxetcd_system::config::help;
use oxetcd_system::config::summary::{self, Summary, to_text};
use oxetcd_system::host::client_name;

use crate::frame::global;
use crate::frame::mode::Mode;

const V2_WORK: &str = "\
Keys:
  set KEY VALUE      Write a key. With --undo-on-failure, a bad value is undone.
  get KEY            Read a key. ls lists keys, and watch waits for a change.";

/// The replacement for [`V2_WORK`] where `get` reads v3 keys.
const V3_WORK: &str = "\
Keys:
  put KEY VALUE      Write a key. With --undo-on-failure, a bad value is undone.
  get KEY            Read a key. del removes keys, and watch prints each change.";

/// The other commands that a new user needs first.
const OTHER_WORK: &str = "  \
  history            List the changes and their authors. undo ID takes one back.
Hooks, which rewrite files and run commands when keys change:
  hook new NAME      Create a hook file. hook check finds its mistakes.
  hook status        Show what the hooks of this host are doing.
  rollout status     Show which hosts have applied a change, and what halts it.
The cluster, which etcd-cloudinit sets up from a cloud-config:
  demo               Try keys and hooks on a temporary cluster, without root.
  status             Show the members. doctor finds the cluster's problems.
  console            Show the keys, hosts and changes in your browser.
Sites, which generate the hooks from a directory of hosts and services:
  init DIR           Start a site.
  site join PACKAGE  Install or upgrade oxetcd on its hosts, and log in.
  apply              Deploy the site host by host. plan shows what would change.";

/// The layout of a command's help. `before-help` holds the examples.
const COMMAND_TEMPLATE: &str =
    "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}";

const GLOBAL_NOTE: &str = "etcdctl --help lists the global options, such as --endpoints.";

/// Returns the output of `-h` for the command in the normalized `words`.
pub(crate) fn summarize(mode: Mode, words: &[OsString]) -> String {
    let etcdctl = crate::command(mode);
    let subject = summary::find_subject(&etcdctl, words);
    if std::ptr::eq(subject, &etcdctl) {
        return summarize_program(mode);
    }

    let mut summary = Summary::new(&adapt_name(hide_global_flags(subject.clone())));
    summary.footer = format!(
        "--help has the details, and {} --help the global options.",
        client_name::get()
    );
    summary.format()
}

/// Puts the name by which the program was called into a command's texts. After the layout, a longer name would not fit.
fn adapt_name(command: Command) -> Command {
    let adapt = |text: Option<&StyledStr>| client_name::adapt_help(&to_text(text)).into_owned();

    let (about, notes) = (adapt(command.get_about()), adapt(command.get_after_help()));
    let usage = command.get_overridden_usage();
    let usage = usage.map(|usage| StyledStr::from(adapt(Some(usage))));
    command
        .override_usage(Resettable::from(usage))
        .about(about)
        .after_help(notes)
        .mut_args(|argument| {
            let help = adapt(argument.get_help());
            argument.help(help)
        })
        .mut_subcommands(adapt_name)
}

/// Returns the output of `etcdctl -h`. It is written by hand, because even the names of all commands would fill half the screen.
pub(crate) fn summarize_program(mode: Mode) -> String {
    let (key_work, commands, options) = if mode == Mode::Etcd {
        (V3_WORK, "txn, lease, lock", "--endpoints, --write-out")
    } else {
        (
            V2_WORK,
            "mk, update, rm, mkdir, setdir, updatedir, rmdir, exec-watch, v3",
            "--peers, --no-sync, --output",
        )
    };

    let name = client_name::get();
    format!(
        "{}\nUsage: {name} [OPTIONS] COMMAND\n\n{key_work}\n{OTHER_WORK}\n\n\
         More for keys: {commands}\n\
         Options: --site, {options}, --debug, --version\n\
         {name} --help lists all commands and options; COMMAND -h describes one.\n",
        help::heading(name),
    )
}

/// Returns the template of the top-level help, with every group of commands.
pub(crate) fn format_overview(groups: &[(&str, Vec<Command>)]) -> String {
    let commands = groups.iter().flat_map(|(_, commands)| commands);
    let names = commands.map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or(0);
    let start_row = |name: &str| Command::new(format!("{name:width$}"));

    let mut template =
        String::from("{before-help}{about-with-newline}\n{usage-heading} {usage}\n\n");

    for (heading, commands) in groups {
        let rows = commands.iter().map(|command| {
            start_row(command.get_name())
                .about(command.get_about().cloned().unwrap_or_default())
                .hide(command.is_hide_set())
        });
        template += &format_section(heading, rows);
    }
    template + global::HEADING + ":\n{options}{after-help}"
}

/// Renders one list of commands by itself, because clap supports only one heading for them.
fn format_section(heading: &str, rows: impl IntoIterator<Item = Command>) -> String {
    let mut list = Command::new("etcdctl")
        .disable_help_subcommand(true)
        .help_template(format!("{heading}:\n{{subcommands}}"))
        .subcommands(rows);
    format!("{}\n", list.render_help())
}

/// Makes the help of a command and its subcommands show the examples first, and hide the global flags.
///
/// The command must be built, because only then does it have its own copies of those flags.
pub(crate) fn shorten(mut command: Command) -> Command {
    let text = to_text(command.get_after_help());
    let paragraphs = text.split("\n\n").filter(|text| !text.is_empty());
    let (examples, mut notes): (Vec<&str>, Vec<&str>) =
        paragraphs.partition(|text| text.starts_with("Example"));
    notes.push(GLOBAL_NOTE);
    let notes = notes.join("\n\n");

    // Move a long description below the flags, or it would push the example off the screen.
    let description = to_text(command.get_long_about());
    if let Some((summary, details)) = description.split_once("\n\n") {
        command = command
            .long_about(summary.to_owned())
            .after_long_help(format!("{}\n\n{notes}", details.trim_end()));
    }

    if !examples.is_empty() {
        command = command.before_help(examples.join("\n\n"));
    }
    hide_global_flags(command)
        .help_template(COMMAND_TEMPLATE)
        .after_help(notes)
        .mut_subcommands(shorten)
}

fn hide_global_flags(command: Command) -> Command {
    command.mut_args(|flag| {
        if flag.get_help_heading() == Some(global::HEADING) {
            flag.hide(true)
        } else {
            flag
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_comes_before_a_long_description() {
        let command = Command::new("run")
            .long_about("Summary.\n\nDetails.")
            .after_help("Example: run\n\nNote.");
        let help = shorten(command).render_long_help().to_string();

        let parts = ["Summary.", "Example: run", "Details.", "Note.", GLOBAL_NOTE];
        let positions = parts.map(|part| help.find(part).expect(part));
        assert!(positions.is_sorted(), "{help}");
    }
}
