//! The layout of the help screens. Man pages and completions use the definitions without it.

use clap::Command;

use oxetcd_system::config::help;
use oxetcd_system::host::client_name;

use crate::global;
use crate::mode::Mode;

/// The commands of daily work, each with its usual arguments and its task.
#[rustfmt::skip]
const DAILY_WORK: [(&str, &str); 12] = [
    ("demo", "Watch a rollout on this machine, without root."),
    ("init DIR", "Start a site: a directory of hosts and their services."),
    ("site join PACKAGE", "Install or upgrade oxetcd on its hosts, and log in."),
    ("plan", "Show which files would change, and what would restart."),
    ("apply", "Make that change host by host, and undo it if it fails."),
    ("status .|SERVICE", "Show the health of services, and what halts a change."),
    ("console", "Show the site in your browser."),
    ("history", "List the changes, with their IDs and authors."),
    ("undo ID", "Take a change back."),
    ("restart SERVICE", "Restart a service, one host at a time."),
    ("host drain HOST", "Take a host out of service; host resume brings it back."),
    ("doctor", "Find the problems of the cluster and its hosts."),
];

const V2_WORK: [(&str, &str); 3] = [
    ("set KEY VALUE", "Write a key."),
    ("get KEY", "Read a key."),
    ("ls KEY", "List the keys below a key."),
];

/// The replacement for [`V2_WORK`] where `get` reads v3 keys.
const V3_WORK: [(&str, &str); 3] = [
    ("put KEY VALUE", "Write a key."),
    ("get KEY", "Read a key."),
    ("del KEY", "Remove a key."),
];

/// The layout of a command's help. `before-help` holds the examples.
const COMMAND_TEMPLATE: &str =
    "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}";

const GLOBAL_NOTE: &str = "etcdctl --help lists the global options, such as --endpoints.";

/// Returns the text of `etcdctl -h`, which fits a screen of 24 lines and 80 columns.
pub(crate) fn format_summary(mode: Mode) -> String {
    let (commands, options) = if mode == Mode::Etcd {
        ("txn, watch, lease, lock", "--endpoints, --write-out")
    } else {
        (
            "mk, update, rm, mkdir, setdir, updatedir, rmdir, watch, exec-watch",
            "--peers, --no-sync, --output",
        )
    };

    format!(
        "{}\nUsage: etcdctl [OPTIONS] COMMAND\n\n{}\
         For keys: {commands}\n\
         Options: --site, {options}, --debug, --version\n\
         etcdctl --help lists all commands and options; COMMAND --help describes one.\n",
        help::heading(client_name::get()),
        format_daily_work(mode)
    )
}

fn format_daily_work(mode: Mode) -> String {
    let key_work = if mode == Mode::Etcd { V3_WORK } else { V2_WORK };
    let rows = DAILY_WORK.into_iter().chain(key_work);
    format_section(
        "Daily work",
        rows.map(|(usage, task)| Command::new(usage).about(task)),
    )
}

/// Returns the template of the top-level help: the daily work, and then every group of commands.
pub(crate) fn format_overview(mode: Mode, groups: &[(&str, Vec<Command>)]) -> String {
    let commands = groups.iter().flat_map(|(_, commands)| commands);
    let names = commands.map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or(0);
    let start_row = |name: &str| Command::new(format!("{name:width$}"));

    let mut template =
        String::from("{before-help}{about-with-newline}\n{usage-heading} {usage}\n\n");
    template += &format_daily_work(mode);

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
    let text = command.get_after_help().map(ToString::to_string);
    let text = text.unwrap_or_default();
    let paragraphs = text.split("\n\n").filter(|text| !text.is_empty());
    let (examples, mut notes): (Vec<&str>, Vec<&str>) =
        paragraphs.partition(|text| text.starts_with("Example"));
    notes.push(GLOBAL_NOTE);
    let notes = notes.join("\n\n");

    // Move a long description below the flags, or it would push the example off the screen.
    let description = command.get_long_about().map(ToString::to_string);
    let description = description.unwrap_or_default();
    if let Some((summary, details)) = description.split_once("\n\n") {
        command = command
            .long_about(summary.to_owned())
            .after_long_help(format!("{}\n\n{notes}", details.trim_end()));
    }

    if !examples.is_empty() {
        command = command.before_help(examples.join("\n\n"));
    }
    command
        .help_template(COMMAND_TEMPLATE)
        .after_help(notes)
        .mut_args(|flag| {
            if flag.get_help_heading() == Some(global::HEADING) {
                flag.hide(true)
            } else {
                flag
            }
        })
        .mut_subcommands(shorten)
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
