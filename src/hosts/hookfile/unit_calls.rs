//! Finds the calls of `systemctl` and `service` in a command. This module does no I/O.
//!
//! It runs no shell, so it misses what a variable or another script hides. It does look inside quotes, because
//! they may hold the script of `sh -c`.

/// The options with which `systemctl` acts on the units of a user, a container, an image or another host.
const OTHER_MANAGER_OPTIONS: [&str; 8] = [
    "--user",
    "--global",
    "--root",
    "--image",
    "-H",
    "--host",
    "-M",
    "--machine",
];

/// The programs that run their arguments on another host or in a container, or only print them.
const FORWARDING_PROGRAMS: [&str; 10] = [
    "docker",
    "echo",
    "incus",
    "kubectl",
    "logger",
    "lxc",
    "machinectl",
    "podman",
    "printf",
    "ssh",
];

/// The options of `systemctl` whose value may be the next word.
const OPTIONS_WITH_VALUE: [&str; 17] = [
    "-n",
    "--lines",
    "-o",
    "--output",
    "-p",
    "-P",
    "--property",
    "-s",
    "--signal",
    "-t",
    "--type",
    "--job-mode",
    "--kill-who",
    "--kill-whom",
    "--preset-mode",
    "--state",
    "--what",
];

/// A call that acts on the units of this host's system manager.
#[derive(Debug, PartialEq, Eq)]
struct UnitCall<'c> {
    verb: &'c str,
    operands: Vec<&'c str>,
}

/// Lists the system's units that `command` names with a verb that `is_verb` accepts. The names lack the suffix `.service`.
pub fn list_called_units(command: &str, is_verb: impl Fn(&str) -> bool) -> Vec<String> {
    list_unit_calls(command)
        .into_iter()
        .filter(|(verb, _)| is_verb(verb))
        .map(|(_, unit)| unit.trim_end_matches(".service").to_owned())
        .collect()
}

/// Lists the verb and the unit of each call in `command`, in their order.
pub(crate) fn list_unit_calls(command: &str) -> Vec<(String, String)> {
    let lines = Vec::from_iter(command.lines().map(strip_comment));
    let script = lines.join("\n").replace("\\\n", " ");

    let mut calls = Vec::new();
    let parts = script.split([';', '&', '|', ')', '\n']);
    for UnitCall { verb, operands } in parts.filter_map(UnitCall::parse) {
        let units = operands.into_iter().filter(|word| is_unit_name(word));
        calls.extend(units.map(|unit| (verb.to_owned(), unit.to_owned())));
    }
    calls
}

/// Returns a line of a script without its comment. A `#` in quotes, or within a word, begins none.
fn strip_comment(line: &str) -> &str {
    let mut open_quote = None;
    let mut previous = ' ';
    for (at, letter) in line.char_indices() {
        match (open_quote, letter) {
            (None, '#') if previous.is_whitespace() => return &line[..at],
            (None, '"' | '\'') => open_quote = Some(letter),
            (Some(quote), _) if letter == quote => open_quote = None,
            _ => {}
        }
        previous = letter;
    }
    line
}

impl<'c> UnitCall<'c> {
    /// Parses one simple command. Other words may precede the program, such as `sudo` or `then`.
    fn parse(text: &'c str) -> Option<Self> {
        if let Some(arguments) = list_arguments(text, "systemctl") {
            return Self::from_systemctl(arguments);
        }

        match list_arguments(text, "service")?[..] {
            [unit, verb, ..] => Some(Self {
                verb,
                operands: vec![unit],
            }),
            _ => None,
        }
    }

    fn from_systemctl(arguments: Vec<&'c str>) -> Option<Self> {
        let mut operands = Vec::new();
        let mut arguments = arguments.into_iter();
        while let Some(argument) = arguments.next() {
            if OTHER_MANAGER_OPTIONS
                .iter()
                .any(|option| argument.starts_with(option))
            {
                return None;
            }
            if OPTIONS_WITH_VALUE.contains(&argument) {
                arguments.next();
            } else if !argument.starts_with('-') {
                operands.push(argument);
            }
        }

        let (verb, operands) = operands.split_first()?;
        Some(Self {
            verb,
            operands: operands.to_vec(),
        })
    }
}

/// Lists the words after `program` without their quotes, or returns `None` if `text` does not call it.
fn list_arguments<'c>(text: &'c str, program: &str) -> Option<Vec<&'c str>> {
    let mut words = text
        .split_whitespace()
        .map(|word| word.trim_matches(['"', '\'']));
    let called = words
        .by_ref()
        .filter_map(|word| word.rsplit(['/', '(', '`']).next())
        .find(|name| *name == program || FORWARDING_PROGRAMS.contains(name))?;
    if called != program {
        return None;
    }

    let mut arguments = Vec::new();
    for word in words {
        // The words that follow a substitution or a redirection belong to it.
        if word.contains(['(', '`']) {
            break;
        }
        if let Some((before, _)) = word.split_once(['<', '>']) {
            // Digits there are the number of a descriptor, as in `2>`.
            if !before.bytes().all(|byte| byte.is_ascii_digit()) {
                arguments.push(before.trim_matches(['"', '\'']));
            }
            break;
        }
        arguments.push(word);
    }
    Some(arguments)
}

/// Returns whether `word` is the name of a unit or a pattern of names, rather than a variable or a path.
fn is_unit_name(word: &str) -> bool {
    let is_allowed =
        |letter: char| letter.is_ascii_alphanumeric() || r":-_.@\*?[]".contains(letter);
    !word.is_empty() && word.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_restarts(cases: &[(&str, &str)]) {
        for (command, units) in cases {
            let found = list_called_units(command, |verb| verb == "restart");
            assert_eq!(found.join(" "), *units, "{command}");
        }
    }

    #[test]
    fn both_programs_are_found_anywhere_in_a_script() {
        check_restarts(&[
            ("systemctl restart a b.service c.timer", "a b c.timer"),
            ("service a restart", "a"),
            ("sudo -u service /bin/systemctl restart 'a@*'", "a@*"),
            ("/bin/sh -c 'true && /usr/sbin/service \"a\" restart'", "a"),
            (
                "if true; then (systemctl restart a) fi\nservice b restart",
                "a b",
            ),
            ("said=$(systemctl restart a) b", "a"),
            ("systemctl restart a \\\n  b", "a b"),
            (
                "systemctl reload a; service b reload; systemctl restart c",
                "c",
            ),
        ]);
    }

    #[test]
    fn the_units_of_another_manager_do_not_count() {
        check_restarts(&[
            ("systemctl --user restart a", ""),
            ("systemctl restart a --user; systemctl restart b", "b"),
            ("systemctl -H other restart a", ""),
            ("systemctl --machine=box restart a", ""),
            ("ssh other systemctl restart a", ""),
            ("docker exec box systemctl restart a", ""),
            ("echo run systemctl restart a; systemctl restart b", "b"),
            ("runuser --user root -- systemctl restart a", "a"),
        ]);
    }

    #[test]
    fn only_a_literal_operand_is_a_unit() {
        check_restarts(&[
            ("systemctl -q --job-mode fail restart --no-block -- a", "a"),
            ("systemctl restart a 2>&1", "a"),
            ("systemctl restart a>log", "a"),
            ("systemctl restart a > log", "a"),
            ("systemctl restart a # and b", "a"),
            ("# first; systemctl restart a", ""),
            ("sed -i 's/ #.*//' /etc/a && systemctl restart a", "a"),
            ("echo \"it's #1\"; systemctl restart a # and b", "a"),
            ("systemctl restart \"a@$KEY\" b", "b"),
            ("systemctl restart a $(cat units)", "a"),
            ("systemctl status restart a", ""),
            ("mysystemctl restart a", ""),
            ("docker service restart", ""),
        ]);
    }
}
