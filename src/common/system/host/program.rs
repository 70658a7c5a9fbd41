//! Finds out why a program cannot be started.
//!
//! The system's error is not enough. It reports a missing interpreter as a missing file, and a shell
//! or a wrapper such as `setpriv` turns any cause into the exit code 126 or 127.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The shell's conventional exit codes for "not executable" and "command not found".
pub const CODE_NOT_EXECUTABLE: u8 = 126;
pub const CODE_NOT_FOUND: u8 = 127;

/// The length up to which Linux reads the first line of a script: execve(2).
const SHEBANG_BYTES_MAX: u64 = 256;

/// The characters with which a shell's command line can run more than one program.
const OPERATORS: [char; 7] = [';', '&', '|', '\n', '(', ')', '`'];

/// The quotes of a shell, and those that wrappers such as `env` put around a name in a UTF-8 locale.
const QUOTES: [char; 4] = ['\'', '"', '\u{2018}', '\u{2019}'];

/// The commands of the shell itself that pass on the exit code of something else.
const BUILTINS: [&str; 6] = [".", "command", "eval", "exit", "return", "source"];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("no such program")]
    Missing,
    #[error("Permission denied, because it is not executable")]
    NotExecutable,
    /// Holds the interpreter, which is shown in quotes because it may end in a carriage return.
    #[error("its interpreter {0:?} is missing or not executable")]
    Interpreter(String),
}

/// Returns what keeps `program` from starting now. A name without a slash is looked up in `search`,
/// or else in the `PATH` of this process.
pub fn find_obstacle(program: &OsStr, search: Option<&OsStr>) -> Option<Obstacle> {
    let places = list_places(program, search);
    let Some(file) = places.iter().find(|place| is_executable(place)) else {
        let exists = places.iter().any(|place| place.exists());
        return Some(if exists {
            Obstacle::NotExecutable
        } else {
            Obstacle::Missing
        });
    };

    let can_run = |name: &String| {
        let places = list_places(OsStr::new(name), search);
        places.iter().any(|place| is_executable(place))
    };
    let mut interpreters = read_interpreters(file).into_iter();
    interpreters
        .find(|name| !can_run(name))
        .map(Obstacle::Interpreter)
}

/// Returns the cause of the `error` with which the start of `program` has failed.
pub fn explain_error(program: &OsStr, search: Option<&OsStr>, error: &io::Error) -> String {
    let obstacle = find_obstacle(program, search);

    match (error.kind(), obstacle) {
        (ErrorKind::NotFound | ErrorKind::PermissionDenied, Some(obstacle)) => obstacle.to_string(),
        (ErrorKind::NotFound, None) => String::from("its interpreter or dynamic loader is missing"),
        _ => error.to_string(),
    }
}

/// Returns which program the command `words` could not start and why, if it has exited with the
/// `code` for that. `output` is the end of its output, or empty.
///
/// The result quotes only a word of the command, because the output may contain secrets.
pub fn explain_exit(
    words: &[String],
    search: Option<&OsStr>,
    code: i32,
    output: &str,
) -> Option<String> {
    let is_denied = code == i32::from(CODE_NOT_EXECUTABLE);
    if !is_denied && code != i32::from(CODE_NOT_FOUND) {
        return None;
    }

    let blamed = find_blamed_word(words, output);
    let program = blamed.or_else(|| find_only_program(words))?;
    let cause = match find_obstacle(OsStr::new(program), search) {
        // The command may have another user or directory than this process.
        None | Some(Obstacle::Missing) if is_denied => {
            blamed?;
            String::from("it cannot be executed")
        }
        obstacle => obstacle?.to_string(),
    };
    Some(format!("cannot start {program}: {cause}"))
}

/// Returns the word of the command that the last line of `output` complains of. Shells and wrappers
/// write their own name first, and then the program with a colon, as in `sh: 1: ngnix: not found`.
/// A line number and `exec` may come in between.
fn find_blamed_word<'w>(words: &'w [String], output: &str) -> Option<&'w str> {
    let (complaint, _) = output.lines().next_back()?.rsplit_once(": ")?;
    let is_line_number = |field: &str| field.trim_start_matches("line ").parse::<u32>().is_ok();
    let mut fields = complaint.split(": ").skip(1);
    let field = fields.find(|field| *field != "exec" && !is_line_number(field))?;
    let unquoted = field.replace(QUOTES, "");

    // Try the longest name first. It may contain spaces, and may follow a phrase such as
    // "failed to execute".
    let mut name = unquoted.as_str();
    while !name.is_empty() && !BUILTINS.contains(&name) {
        if let Some(word) = words.iter().find_map(|word| find_delimited(word, name)) {
            return Some(word);
        }
        name = name.split_once(' ')?.1;
    }
    None
}

/// Returns `name` as a part of `line`, unless it occurs only inside longer words.
fn find_delimited<'l>(line: &'l str, name: &str) -> Option<&'l str> {
    let is_separator = |letter: char| {
        letter.is_whitespace() || OPERATORS.contains(&letter) || QUOTES.contains(&letter)
    };

    for (start, found) in line.match_indices(name) {
        let before = line[..start].chars().next_back();
        let after = line[start + found.len()..].chars().next();
        if before.is_none_or(is_separator) && after.is_none_or(is_separator) {
            return Some(found);
        }
    }
    None
}

/// Returns the program of a command, unless it is a shell's command line that may run several.
fn find_only_program(words: &[String]) -> Option<&str> {
    let line = match words {
        [shell, .., flag, line] if shell == "/bin/sh" && flag == "-c" => line.trim(),
        _ => return words.first().map(String::as_str),
    };
    let program = line.split_whitespace().find(|word| *word != "exec")?;

    let is_literal = program
        .chars()
        .all(|letter| letter.is_alphanumeric() || "/._-+".contains(letter));
    if line.contains(OPERATORS) || !is_literal || BUILTINS.contains(&program) {
        return None;
    }
    Some(program)
}

fn list_places(program: &OsStr, search: Option<&OsStr>) -> Vec<PathBuf> {
    if program.as_encoded_bytes().contains(&b'/') {
        return vec![PathBuf::from(program)];
    }

    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(search.unwrap_or(&inherited));
    directories
        .map(|directory| directory.join(program))
        .collect()
}

fn is_executable(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
}

/// Returns the program after a script's `#!` and, if that is `env`, the program that it starts.
fn read_interpreters(script: &Path) -> Vec<String> {
    let mut head = Vec::new();
    // Ignore an error, because a program need not be readable.
    let _ = File::open(script).and_then(|file| file.take(SHEBANG_BYTES_MAX).read_to_end(&mut head));
    let head = String::from_utf8_lossy(&head);
    let Some(line) = head
        .split('\n')
        .next()
        .and_then(|line| line.strip_prefix("#!"))
    else {
        return Vec::new();
    };

    let mut words = Vec::from_iter(line.split([' ', '\t']).filter(|word| !word.is_empty()));
    let is_env =
        matches!(words[..], [env, name] if env.ends_with("/env") && !name.starts_with('-'));
    words.truncate(if is_env { 2 } else { 1 });
    words.into_iter().map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    /// Runs `line` in the real shell, beside broken programs. Returns the explanations of its exit
    /// with and without its output.
    fn explain(line: &str) -> [Option<String>; 2] {
        let directory = tempfile::tempdir().expect("a directory");
        // Let a shell write the files. A descriptor of this process could leak into the child of
        // another test, and Linux does not execute a file that is open for writing.
        let set_up = r"printf '#!/no/python\n' >lost; printf '#!/bin/sh\r\n' >crlf; printf '#!/usr/bin/env nopython\n' >by-env
            printf '#!/bin/sh\nhunter2\n' >nested; chmod +x *";
        let written = Command::new("/bin/sh")
            .args(["-c", set_up])
            .current_dir(&directory)
            .status();
        assert!(written.expect("a shell").success());
        fs::write(directory.path().join("plain"), "true\n").expect("written");

        let search = format!("{}:/usr/bin:/bin", directory.path().display());
        let words = ["/bin/sh", "-e", "-c", line].map(String::from);
        let done = Command::new(&words[0])
            .args(&words[1..])
            .env("PATH", &search)
            .output();
        let done = done.expect("a shell");

        let code = done.status.code().expect("an exit");
        let output = String::from_utf8_lossy(&done.stderr);
        [&*output, ""].map(|output| explain_exit(&words, Some(OsStr::new(&search)), code, output))
    }

    #[test]
    fn the_only_program_of_a_line_is_named_even_without_the_output() {
        for (line, expected) in [
            ("ngnix -t", "ngnix: no such program"),
            (
                "exec /no/such/tool \"$HOME\"",
                "/no/such/tool: no such program",
            ),
            (
                "lost",
                r#"lost: its interpreter "/no/python" is missing or not executable"#,
            ),
            (
                "crlf",
                r#"crlf: its interpreter "/bin/sh\r" is missing or not executable"#,
            ),
            (
                "by-env",
                r#"by-env: its interpreter "nopython" is missing or not executable"#,
            ),
            (
                "plain",
                "plain: Permission denied, because it is not executable",
            ),
        ] {
            let expected = Some(format!("cannot start {expected}"));
            assert_eq!(explain(line), [expected.clone(), expected], "{line}");
        }
    }

    #[test]
    fn among_several_programs_only_the_output_decides() {
        for (line, program) in [
            ("test 1 = 2 && never\ntrue && ngnix -t", "ngnix"),
            ("true && '/no/my app/run' -t", "/no/my app/run"),
            ("env A=1 ngnix -t", "ngnix"),
            ("timeout 60 ngnix -t", "ngnix"),
        ] {
            let named = Some(format!("cannot start {program}: no such program"));
            assert_eq!(explain(line), [named, None], "{line}");
        }
    }

    #[test]
    fn no_word_of_the_output_and_no_innocent_program_is_named() {
        for line in [
            "nested",
            "exit 127",
            "cat /no/such/file",
            "A=hunter2; $A",
            "sh -c 'exit 126'",
        ] {
            assert_eq!(explain(line), [None, None], "{line}");
        }
    }
}
