//! `etcdctl debug`: what one needs to know to find a fault, in one file.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command as Process;

use clap::{ArgMatches, Command};
use jiff::Timestamp;
use serde_json::json;

use oxetcd_system::config::VERSION;

use super::doctor::{examine, format_findings};
use super::expiry;
use super::rollouts::HaltDetails;
use super::survey::Survey;
use crate::frame::args;
use crate::frame::dash::is_dash;
use crate::frame::hook_directories::STATE_DIRECTORY;
use crate::frame::output_file::refuse_credential;
use crate::frame::session::{self, Session};
use crate::frame::terminal::output;
use crate::frame::terminal::progress::Progress;
use crate::{Exit, GlobalOptions};

/// The endpoints requested from each member.
const PAGES: [&str; 7] = [
    "/readyz?verbose",
    "/health",
    "/v2/members",
    "/v2/stats/self",
    "/v2/stats/store",
    "/v2/stats/leader",
    "/metrics",
];

/// The commands that are run on this host, with their arguments.
const COMMANDS: [&[&str]; 4] = [
    &["uname", "-a"],
    &["df", "-h"],
    &["systemctl", "status", "--no-pager", "etcd"],
    &["journalctl", "--no-pager", "--unit=etcd", "--lines=2000"],
];

/// The shortest run of hexadecimal digits that may be a token or a secret; ids are shorter.
const SECRET_DIGITS: usize = 24;

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("debug")
        .about("Collect diagnostics for a bug report in a file, without secrets.")
        .after_help(
            "Example: etcdctl debug etcd-debug.txt\n\
             \n\
             The file has the findings of etcdctl doctor, the statistics and metrics of each member, and the log of \
             etcd on this host. It has no keys and no values; discovery tokens, passwords in URLs and other secrets \
             are left out. Review it before you publish it: it contains host names and addresses.",
        )
        .arg(
            args::file("Output file; - for stdout.").required(true),
        )
}

/// Collect and write.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let file = args::read_path(matches, "file");
    session::run(global, async |session| {
        let mut progress = Progress::new();
        progress.show("asking the members");
        let collected = collect(session).await;
        progress.clear();
        let text = redact(&collected?);
        if is_dash(file) {
            return Ok(output::print(&text)?);
        }

        refuse_credential(file)
            .and_then(|()| std::fs::write(file, text))
            .map_err(Exit::cannot("write", file.display()))?;
        let text = format!("written to {}\n", file.display());
        let json = json!({ "file": file });
        session.output.print_result(&text, &json)
    })
}

async fn collect(session: &Session) -> Result<String, Exit> {
    let mut text = format!("etcdctl {VERSION} at {}\n", Timestamp::now());
    let mut add = |title: &str, content: &str| {
        // Writing to a string cannot fail.
        let _ = write!(text, "\n==> {title} <==\n{}\n", content.trim_end());
    };
    let survey = Survey::take(session).await?;
    let own = expiry::check_own(session).await;
    let findings = examine(
        session,
        &survey,
        own,
        Path::new(STATE_DIRECTORY),
        HaltDetails::Omitted,
    )
    .await;
    add("etcdctl doctor", &format_findings(&findings));
    for answered in &survey.members {
        let member = &answered.member;
        for page in PAGES {
            let content = answered.fetch(session, page).await;
            let content = content.map(|answer| String::from_utf8_lossy(&answer.body).into_owned());
            add(
                &format!("{} {page}", member.name),
                &content.unwrap_or_else(|error| error.to_string()),
            );
        }
    }
    for command in COMMANDS {
        add(&command.join(" "), &run_here(command));
    }
    Ok(text)
}

/// The output of a command on this host.
fn run_here(command: &[&str]) -> String {
    let Some((program, arguments)) = command.split_first() else {
        return String::new();
    };
    match Process::new(program).args(arguments).output() {
        Ok(output) => {
            let text = [output.stdout, output.stderr].concat();
            String::from_utf8_lossy(&text).into_owned()
        }
        Err(error) => format!("{program}: {error}"),
    }
}

/// Replace what may be a secret: long hexadecimal numbers, the fragment of a URL, and its user and password.
fn redact(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let is_end = |c: char| c.is_whitespace() || matches!(c, '"' | '\'' | ',' | '<' | '>');
    for word in text.split_inclusive(is_end) {
        let word = match word.split_once("://") {
            Some((scheme, rest)) => format!("{scheme}://{}", redact_url(rest, is_end)),
            None => word.to_owned(),
        };
        redact_numbers(&word, &mut out);
    }
    out
}

fn redact_url(rest: &str, is_end: impl Fn(char) -> bool) -> String {
    let host = rest.find('/').unwrap_or(rest.len());
    let rest = match rest[..host].rfind('@') {
        Some(at) => format!("REDACTED{}", &rest[at..]),
        None => rest.to_owned(),
    };
    match rest.split_once('#') {
        Some((before, fragment)) => {
            let end = fragment.chars().next_back().filter(|c| is_end(*c));
            let end = end.map_or_default(String::from);
            format!("{before}#REDACTED{end}")
        }
        None => rest,
    }
}

fn redact_numbers(word: &str, out: &mut String) {
    let mut rest = word;
    while !rest.is_empty() {
        let is_digit = |c: char| c.is_ascii_hexdigit();
        let digits = rest.find(|c| !is_digit(c)).unwrap_or(rest.len());
        match digits {
            SECRET_DIGITS.. => out.push_str("REDACTED"),
            _ => out.push_str(&rest[..digits]),
        }
        rest = &rest[digits..];
        let others = rest.find(is_digit).unwrap_or(rest.len());
        out.push_str(&rest[..others]);
        rest = &rest[others..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_left_out() {
        let token = "0123456789abcdef0123456789abcdef";
        for (text, redacted) in [
            (
                format!("at https://d.example/{token}, id 5e3f0c1a2b3c4d5e\n"),
                "at https://d.example/REDACTED, id 5e3f0c1a2b3c4d5e\n",
            ),
            (
                "url=\"http://me:pass@h:1/x#key\" next".to_owned(),
                "url=\"http://REDACTED@h:1/x#REDACTED\" next",
            ),
            ("größer <a@b>".to_owned(), "größer <a@b>"),
        ] {
            assert_eq!(redact(&text), redacted);
        }
    }
}
