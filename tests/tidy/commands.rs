//! Each command has been compared with the hosts that it may meet, in `tests/system/commands.txt`.

use std::fs;

use crate::report;
use crate::source::root;

const TABLE: &str = "tests/system/commands.txt";

/// The programs that have no heading in the reference of commands.
const DAEMONS: [&str; 2] = ["etcd", "etcd-discovery"];

#[test]
fn each_command_is_a_row_of_the_table_or_changes_no_host() {
    let read = |path| fs::read_to_string(root().join(path)).expect("a file");
    let (reference, table) = (read("docs/reference/commands.md"), read(TABLE));
    let (rows, lists) = table.split_once("\n[").expect("lists after the rows");
    let commands = list_commands(&reference);
    let declared = list_declared(lists);

    let mut complaints = Vec::new();
    for command in &commands {
        let is_declared = declared.iter().any(|name| name == command);
        if !is_declared && !has_row(rows, command) {
            complaints.push(format!(
                "{TABLE} lacks `{command}`: add a row if it can change a host's files, identity, data or credentials, \
                 and otherwise add it to a list at the end"
            ));
        }
    }
    for name in &declared {
        if !commands.contains(&name.as_str()) {
            complaints.push(format!("{TABLE} lists `{name}`, which is not a command"));
        }
    }
    report(&complaints);
}

/// Returns the commands that have no subcommands.
fn list_commands(reference: &str) -> Vec<&str> {
    let headings = Vec::from_iter(
        reference
            .lines()
            .filter_map(|line| line.strip_prefix("### ")),
    );
    let has_subcommand = |name: &str| {
        headings
            .iter()
            .any(|other| other.starts_with(&format!("{name} ")))
    };

    let commands = headings
        .iter()
        .copied()
        .filter(|name| !has_subcommand(name));
    commands.chain(DAEMONS).collect()
}

/// Expands lines such as `etcdctl host: list show`.
fn list_declared(lists: &str) -> Vec<String> {
    let mut names = Vec::new();
    for (parent, verbs) in lists.lines().filter_map(|line| line.split_once(": ")) {
        names.extend(verbs.split(' ').map(|verb| format!("{parent} {verb}")));
    }
    names
}

fn has_row(rows: &str, command: &str) -> bool {
    let mut rows = rows.lines().filter(|line| !line.starts_with(['#', ' ']));
    rows.any(|row| format!("{row} ").contains(&format!(" {command} ")))
}
