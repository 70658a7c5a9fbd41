//! The name of the client program in its messages.
//!
//! The package `oxetcd-client` installs the client as `oxetcdctl`, because `etcdctl` may be etcd's own program there.
//! Advice to run `etcdctl` would then start the wrong program. Such advice also comes from servers, so all messages are
//! written with `etcdctl`, and are adapted when they are printed. Results, such as values and diffs, are never adapted.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;
use std::sync::{Mutex, OnceLock};

use oxetcd_base::util::mutex::lock;

/// The name with which messages are written.
const USUAL: &str = "etcdctl";

/// The name that no program of etcd has.
pub const UNIQUE: &str = "oxetcdctl";

/// The words after which a message quotes a command as advice. Any other quotation is the user's text.
const ADVICE_LEADS: [&str; 9] = ["run", "use", "see", "with", "and", "or", "but", "tip:", ";"];

/// The call of this process, if it was by the unique name.
static CALL: OnceLock<Mutex<Call>> = OnceLock::new();

/// What tells the advice in a message from the user's text.
#[derive(Default)]
struct Call {
    /// The names of the client's commands.
    verbs: Vec<&'static str>,
    /// The lines of the user that mention the program, such as arguments.
    user_lines: BTreeSet<String>,
}

/// Notes how the client was called, and which commands it has. The first argument is the program's name.
pub fn note_call(arguments: &[OsString], verbs: impl Iterator<Item = &'static str>) {
    let program = arguments.first().map(Path::new);
    if !program.is_some_and(|program| program.ends_with(UNIQUE)) {
        return;
    }

    lock(CALL.get_or_init(Mutex::default)).verbs = verbs.collect();
    for argument in arguments {
        note_user_text(&argument.to_string_lossy());
    }
}

/// Protects a text of the user, which a message is going to show without quotes.
pub fn note_user_text(text: &str) {
    if let Some(call) = CALL.get() {
        let mentions = text
            .lines()
            .filter(|line| line.contains(USUAL) && *line != USUAL);
        lock(call).user_lines.extend(mentions.map(String::from));
    }
}

/// Returns the name by which the client was called.
pub fn get() -> &'static str {
    if is_unique() { UNIQUE } else { USUAL }
}

pub fn is_unique() -> bool {
    CALL.get().is_some()
}

/// Adapts a text that quotes nothing from the user, such as the help.
pub fn adapt_help(text: &str) -> Cow<'_, str> {
    if is_unique() {
        rename(text, |_, _| true).into()
    } else {
        text.into()
    }
}

/// Adapts the commands that a message advises, and leaves what it quotes from the user as it is.
pub fn adapt_message(text: &str) -> Cow<'_, str> {
    match CALL.get() {
        Some(call) => rename_in_message(text, &lock(call)).into(),
        None => text.into(),
    }
}

fn rename_in_message(text: &str, call: &Call) -> String {
    rename(text, |before, after| {
        let line = before.rsplit('\n').next().unwrap_or_default();
        let is_log_prefix = line.is_empty() && after.starts_with(": ");
        let is_command = after.strip_prefix(' ').is_some_and(|rest| {
            rest.starts_with('-') || call.verbs.iter().any(|verb| rest.starts_with(verb))
        });

        let mut user_lines = call.user_lines.iter();
        let is_of_user = is_quoted(line) || user_lines.any(|text| is_part_of(text, before, after));
        (is_log_prefix || is_command) && !is_of_user
    })
}

/// Renames each mention of this program that `is_wanted` accepts, given the text before and after the mention.
fn rename(text: &str, is_wanted: impl Fn(&str, &str) -> bool) -> String {
    let mut renamed = String::new();
    let mut copied = 0;
    for (start, _) in text.match_indices(USUAL) {
        let end = start + USUAL.len();
        let (before, after) = (&text[..start], &text[end..]);
        if is_this_program(before, after) && is_wanted(before, after) {
            renamed.push_str(&text[copied..start]);
            renamed.push_str(UNIQUE);
            copied = end;
        }
    }
    renamed + &text[copied..]
}

/// Returns whether the name between two texts is a word of its own, and does not mean etcd's program.
fn is_this_program(before: &str, after: &str) -> bool {
    let is_in_word = |letter: char| letter.is_alphanumeric() || "/_-".contains(letter);
    let is_word =
        !before.ends_with(is_in_word) && !before.ends_with('.') && !after.starts_with(is_in_word);

    let has_version = after
        .strip_prefix(' ')
        .is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()));
    let lead = before.trim_end();
    let is_of_etcd = has_version || lead.ends_with("etcd's") || lead.ends_with("etcd's own");
    is_word && !is_of_etcd
}

/// Returns whether the user's text follows the beginning of a `line`: a command's output, or a quotation.
fn is_quoted(line: &str) -> bool {
    let is_output = line.trim_start().starts_with("| ");
    let is_in_string = line.replace("\\\"", "").matches('"').count() % 2 == 1;
    let is_in_quotation = line.strip_suffix(['\'', '`']).is_some_and(|lead| {
        let is_advice = |word: &&str| lead.trim_end().ends_with(word);
        !ADVICE_LEADS.iter().any(is_advice)
    });
    is_output || is_in_string || is_in_quotation
}

/// Returns whether the name between two texts lies within a copy of `text`.
fn is_part_of(text: &str, before: &str, after: &str) -> bool {
    let surrounds = |(start, _): (usize, &str)| {
        before.ends_with(&text[..start]) && after.starts_with(&text[start + USUAL.len()..])
    };
    text.match_indices(USUAL).any(surrounds)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adapt(text: &str) -> String {
        let call = Call {
            verbs: vec!["get", "history", "hook", "secret", "site", "v3"],
            user_lines: BTreeSet::from([String::from("/notes/run etcdctl get")]),
        };
        rename_in_message(text, &call)
    }

    #[test]
    fn advice_names_the_program_as_it_was_called() {
        for expected in [
            "oxetcdctl: web: invalid file, see oxetcdctl hook check",
            "the key \"a\" is missing; use 'oxetcdctl v3 get'",
            "join it again with `oxetcdctl site join`",
            "it is not a secret (oxetcdctl secret new makes one)",
            "stopped\n  to see the result: oxetcdctl history\noxetcdctl: done",
        ] {
            assert_eq!(adapt(&expected.replace(UNIQUE, USUAL)), expected);
        }
    }

    #[test]
    fn the_text_of_users_and_the_program_of_etcd_keep_their_name() {
        for text in [
            "Key not found (/notes/run etcdctl get)",
            "hook etcdctl not found",
            "the value \"say \\\"hi\\\", run etcdctl get\" is too long",
            "invalid value 'etcdctl get' for --ttl",
            "expected a number, found `etcdctl get /a`",
            "check failed\n    | see etcdctl get --help",
            "the command cannot be started: etcdctl: No such file or directory",
            "cannot read /usr/bin/etcdctl or ~/.config/etcdctl/sites, nor etcdctl-bench-1",
            "only etcd's own etcdctl has this command, as has etcdctl 3.5",
            "run oxetcdctl doctor",
        ] {
            assert_eq!(adapt(text), text);
        }
    }
}
