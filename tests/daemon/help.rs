//! `-h` of every program and command fits a screen, and leads to all that `--help` has.

use std::os::unix::process::CommandExt;

use oxetcd_testing::process::isolated;

/// A way to call a program.
struct Program {
    path: &'static str,
    name: &'static str,
    default_api: &'static str,
}

impl Program {
    fn new(path: &'static str) -> Self {
        let name = path.rsplit('/').next().expect("a file name");
        Self {
            path,
            name,
            default_api: "2",
        }
    }

    fn run(&self, words: &[&str]) -> String {
        let output = isolated(self.path)
            .arg0(self.name)
            .args(words)
            .env("COLUMNS", "80")
            .env("ETCDCTL_DEFAULT_API", self.default_api)
            .output()
            .expect("the program starts");
        assert!(
            output.status.success() && output.stderr.is_empty(),
            "{words:?}: {output:?}"
        );
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    /// Checks that a command's `-h` fits a terminal of 80 by 24 with a prompt. Returns that text, and that of `--help`.
    fn read_screens(&self, command: &[&str]) -> [String; 2] {
        let [short, long] = ["-h", "--help"].map(|flag| self.run(&[command, &[flag]].concat()));
        let fits = short.lines().count() <= 23 && short.lines().all(|line| line.len() <= 80);
        assert!(fits, "{} {command:?}:\n{short}", self.name);

        let (_, usage) = short.split_once("Usage:").expect("a usage line");
        assert_eq!(usage.split_whitespace().next(), Some(self.name), "{short}");
        assert!(short.contains("--help"), "{short}");
        [short, long]
    }

    /// Checks a command and those below it, and returns their number.
    fn walk(&self, command: &[&str]) -> usize {
        let [short, long] = self.read_screens(command);
        let (subcommands, flags) = list_entries(&long);

        // The first screen of etcdctl is a selection.
        let is_etcdctl = self.name.ends_with("etcdctl");
        if !is_etcdctl || !command.is_empty() {
            let words = Vec::from_iter(short.split([' ', ',', '\n', '[']));
            for entry in subcommands.iter().chain(&flags) {
                assert!(words.contains(entry), "{entry} is missing in:\n{short}");
            }
            assert_eq!(
                short.contains("\nExample"),
                long.contains("\nExample"),
                "{short}"
            );
        }

        let below = subcommands
            .iter()
            .map(|name| self.walk(&[command, &[name]].concat()));
        1 + below.sum::<usize>()
    }
}

/// Returns the subcommands and the long flags that the output of `--help` lists.
fn list_entries(help: &str) -> (Vec<&str>, Vec<&str>) {
    let (mut subcommands, mut flags) = (Vec::new(), Vec::new());
    let is_overview = help.contains("\nGlobal options:\n");

    let mut heading = "";
    for line in help.lines() {
        let mut words = line.split_whitespace();
        match line.len() - line.trim_start().len() {
            0 if !line.is_empty() => heading = line,
            2 | 6 if line.trim_start().starts_with('-') && heading.ends_with(':') => {
                let flag = words.find(|word| word.starts_with("--"));
                flags.extend(flag.and_then(|flag| flag.split('[').next()));
            }
            2 if heading == "Commands:" || is_overview && flags.is_empty() => {
                subcommands.extend(words.next())
            }
            _ => {}
        }
    }

    subcommands.retain(|name| *name != "help");
    flags.retain(|flag| *flag != "--help");
    (subcommands, flags)
}

#[test]
fn each_command_of_etcdctl_has_a_summary() {
    let etcdctl = Program::new(env!("CARGO_BIN_EXE_etcdctl"));
    assert!(etcdctl.walk(&[]) > 150);
    assert_eq!(etcdctl.run(&[]), etcdctl.run(&["-h"]));

    // Only the long help describes the hook file.
    assert!(!etcdctl.run(&["-h", "hook"]).contains("Commands:"));
    assert!(!etcdctl.run(&["hook", "-h"]).contains("verify-timeout"));
    for request in [["hook", "--help"], ["hook", "-help"], ["help", "hook"]] {
        assert!(
            etcdctl.run(&request).contains("verify-timeout"),
            "{request:?}"
        );
    }
}

#[test]
fn the_summaries_also_fit_with_the_longer_name_and_the_commands_of_etcd_3() {
    let oxetcdctl = Program {
        name: "oxetcdctl",
        default_api: "3",
        ..Program::new(env!("CARGO_BIN_EXE_etcdctl"))
    };
    assert!(oxetcdctl.walk(&[]) > 150);
    assert!(oxetcdctl.run(&["put", "-h"]).contains("\n  oxetcdctl put "));
}

#[test]
fn each_other_program_has_a_summary() {
    assert_eq!(Program::new(env!("CARGO_BIN_EXE_etcdutl")).walk(&[]), 7);
    assert_eq!(
        Program::new(env!("CARGO_BIN_EXE_etcd-cloudinit")).walk(&[]),
        1
    );

    let etcd = Program::new(env!("CARGO_BIN_EXE_etcd"));
    etcd.read_screens(&["-dry-run"]);
    for daemon in [etcd, Program::new(env!("CARGO_BIN_EXE_etcd-discovery"))] {
        let [short, long] = daemon.read_screens(&[]);
        assert!(
            short.contains("\n  -data-dir DIR ") && !short.contains("-vv"),
            "{short}"
        );
        assert!(long.contains("\n  -vv "), "{long}");
        assert_eq!(daemon.run(&["-help"]), long);
    }
}
