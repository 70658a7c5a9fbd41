//! `etcdctl man`: the man pages of all programs, for packages.
//!
//! Section 1 comes from the command lines, section 5 (`man_files`) from the tables of options and of the settings of
//! hooks and sites.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, italic, roman};

use oxetcd_system::config::summary::to_text;
use oxetcd_system::config::table::{DISCOVERY_OPTIONS, ETCD_OPTIONS, Form, OptionSpec};
use oxetcd_system::config::{API_VERSION, VERSION};
use oxetcd_system::host::client_name;

use super::description::describe;
use super::{man_files, markdown};
use crate::frame::args;
use crate::frame::mode::Mode;
use crate::frame::terminal::output;
use crate::{Exit, GlobalOptions};

/// The pages that every page of a program refers to.
const SEE_ALSO: &str = "etcd(1), etcdctl(1), etcdutl(1), etcd.conf(5), etcd-site(5), etcd-hooks(5), etcd-cloud-config(5), etcd-cloudinit(1), etcd-discovery(1)";

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("man")
        .about("Write the man pages of all programs into a directory.")
        .hide(true)
        .after_help("Example: etcdctl man target/man")
        .arg(
            args::required(
                "directory",
                "DIR",
                "Directory for man1 and man5; it is created if it does not exist.",
            )
            .value_parser(value_parser!(PathBuf)),
        )
        .arg(
            Arg::new("markdown")
                .long("markdown")
                .action(ArgAction::SetTrue)
                .help("Write the tables of the manual's reference instead."),
        )
}

/// Write the pages.
pub(crate) fn run(_: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let directory = args::read_path(matches, "directory");

    let written = if matches.get_flag("markdown") {
        markdown::write_all(directory)
    } else {
        write_all(directory)
    };
    match written {
        Ok(count) => Ok(output::print(&format!("{count} pages\n"))?),
        Err(error) => Err(Exit::usage(format!("{}: {error}", directory.display()))),
    }
}

fn write_all(directory: &Path) -> io::Result<usize> {
    let (man1, man5) = (directory.join("man1"), directory.join("man5"));
    fs::create_dir_all(&man1)?;
    fs::create_dir_all(&man5)?;
    let mut count = 0;
    for program in [
        crate::command(Mode::Own),
        crate::keys::v3::etcdutl::command(),
        daemon(),
        discovery(),
        oxetcd_cloudinit::command::command(),
    ] {
        count += write_command(&program, &man1)?;
    }
    for (name, page) in man_files::pages() {
        write_page(&man5.join(format!("{name}.5")), page.as_ref())?;
        count += 1;
    }
    Ok(count)
}

/// Write a page for the command and for each of its visible subcommands.
fn write_command(command: &Command, directory: &Path) -> io::Result<usize> {
    let name = command.get_display_name().unwrap_or(command.get_name());
    write_page(&directory.join(format!("{name}.1")), &format_page(command)?)?;
    let visible = command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set() && inner.get_name() != "help");
    let mut count = 1;
    for inner in visible {
        count += write_command(inner, directory)?;
    }
    Ok(count)
}

fn write_page(path: &Path, page: &[u8]) -> io::Result<()> {
    let text = String::from_utf8_lossy(page);
    fs::write(path, client_name::adapt_help(&text).as_bytes())
}

fn format_page(command: &Command) -> io::Result<Vec<u8>> {
    let name = command.get_display_name().unwrap_or(command.get_name());
    let about = to_text(command.get_about());
    let shown = command
        .clone()
        .name(String::from(name))
        .about(String::from(summary(&about)))
        .long_about(describe(command));
    let man = Man::new(shown)
        .section("1")
        .source(format!("oxetcd {VERSION}"))
        .manual("etcd");
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;

    // Do not justify the synopsis, because a group of alternatives can fill a whole line that has no space to stretch.
    page.extend(b".na\n");
    if matches!(name, "etcd" | "etcd-discovery") {
        // The generated synopsis would list every flag of the table, without its value.
        let mut synopsis = Roff::new();
        synopsis.control("SH", ["SYNOPSIS"]);
        synopsis.text([bold(name), roman(" ["), italic("OPTIONS"), roman("]")]);
        page.extend(synopsis.to_roff().into_bytes());
    } else {
        man.render_synopsis_section(&mut page)?;
    }
    page.extend(b".br\n.ad\n");

    man.render_description_section(&mut page)?;
    if command
        .get_arguments()
        .any(|argument| !argument.is_hide_set())
    {
        man.render_options_section(&mut page)?;
    }
    let mut rest = Roff::new();
    if name == client_name::get() {
        write_groups(&mut rest);
    } else if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }
    write_after_help(&mut rest, &to_text(command.get_after_help()));
    rest.control("SH", ["SEE ALSO"]);
    rest.text([roman(SEE_ALSO)]);
    page.extend(rest.to_roff().into_bytes());
    Ok(page)
}

/// Returns the first sentence of a description, without its full stop.
fn summary(about: &str) -> &str {
    about
        .split_once(". ")
        .map_or(about, |(first, _)| first)
        .trim_end_matches('.')
}

/// Writes the commands of `etcdctl`, in the groups of its help.
fn write_groups(page: &mut Roff) {
    page.control("SH", ["COMMANDS"]);
    for (heading, commands) in crate::groups(Mode::Own) {
        page.control("SS", [heading]);
        for command in commands.iter().filter(|command| !command.is_hide_set()) {
            page.control("TP", []);
            page.text([
                bold(format!("{}-{command}", client_name::get())),
                roman("(1)"),
            ]);
            page.text([roman(to_text(command.get_about()))]);
        }
    }
}

/// Writes the paragraphs of an after-help: examples, the exit status, and notes.
fn write_after_help(page: &mut Roff, text: &str) {
    let mut notes = Vec::new();
    for paragraph in text.split("\n\n").filter(|text| !text.is_empty()) {
        if let Some(example) = paragraph
            .strip_prefix("Examples:\n")
            .or_else(|| paragraph.strip_prefix("Example: "))
        {
            page.control("SH", ["EXAMPLES"]);
            write_lines(page, example);
        } else if let Some(status) = paragraph.strip_prefix("Exit status:\n") {
            page.control("SH", ["EXIT STATUS"]);
            for line in status.lines() {
                let (code, meaning) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
                page.control("TP", []);
                page.text([roman(code)]);
                page.text([roman(meaning)]);
            }
        } else {
            notes.push(paragraph);
        }
    }
    if !notes.is_empty() {
        page.control("SH", ["NOTES"]);
    }
    for note in notes {
        page.control("PP", []);
        if note.starts_with("  ") {
            write_lines(page, note);
        } else {
            page.text([roman(note.replace('\n', " "))]);
        }
    }
}

/// Writes commands or the content of a file, and keeps their line breaks.
fn write_lines(page: &mut Roff, text: &str) {
    page.control("nf", []);
    for line in text.lines() {
        page.text([roman(line.trim_prefix("  "))]);
    }
    page.control("fi", []);
}

/// The command line of the daemon, from its table of options.
fn daemon() -> Command {
    from_table("etcd", ETCD_OPTIONS)
        .version(format!("version {API_VERSION}"))
        .about("A replicated key-value store that is part of the OS.")
        .long_about(
            "etcd is a replicated key-value store that is part of the OS: set a key, and the hooks of every host rewrite \
             files and reload services, as etcd-hooks(5) describes. It serves etcd's v2 and v3 APIs, and replicates the \
             keys to the other members of its cluster by Raft. A write is acknowledged when a majority of the members has \
             it on disk.\n\nWithout options it runs a single member on loopback. With -peers or -discovery it joins a \
             cluster.\n\nBeside a running etcd 3, etcd -dry-run lists the obstacles to taking its place, and changes nothing; \
             etcd -dry-run -help has its flags.",
        )
        .after_help(
            "Flags take one dash or two. A flag overrides its variable, and a variable overrides the configuration \
             file, etcd.conf(5).\n\n\
             Exit status:\n  \
             0  The daemon was stopped.\n  \
             1  Any other error.\n  \
             65  The data directory is damaged, or not one of etcd.\n  \
             75  The environment files of the unit have changed since it was started, or a credential is missing; it must be restarted.\n  \
             78  An option is not valid.",
        )
}

/// The command line of the discovery service.
fn discovery() -> Command {
    from_table("etcd-discovery", DISCOVERY_OPTIONS)
        .version(VERSION)
        .about("The discovery service, by which hosts with the same token form a cluster.")
        .after_help("Flags take one dash or two. A flag overrides its variable.")
}

fn from_table(name: &'static str, options: &'static [OptionSpec]) -> Command {
    let flags = options.iter().map(|option| {
        let flag = Arg::new(option.name())
            .long(option.name())
            .help(option.help)
            .help_heading(option.section.title());
        let flag = match option.form {
            Form::Switch => flag.action(ArgAction::SetTrue),
            Form::Value(placeholder) => flag.value_name(placeholder),
        };
        let flag = match (option.default, option.form) {
            (Some(default), Form::Value(_)) => flag.default_value(default),
            (Some(_) | None, Form::Switch) | (None, Form::Value(_)) => flag,
        };
        match option.variables.first() {
            Some(variable) => flag.env(variable).hide_env_values(true),
            None => flag,
        }
    });
    Command::new(name)
        .disable_help_flag(true)
        .disable_version_flag(true)
        .args(flags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_program_and_command_has_a_page() {
        let directory = tempfile::tempdir().expect("a directory");
        let count = write_all(directory.path()).expect("written");
        let names = |section: &str| -> Vec<String> {
            let entries = fs::read_dir(directory.path().join(section)).expect("made");
            let name = |entry: io::Result<fs::DirEntry>| entry.expect("an entry").file_name();
            let names = entries.map(|entry| name(entry).to_string_lossy().into_owned());
            names.collect()
        };
        let (programs, files) = (names("man1"), names("man5"));
        assert_eq!(count, programs.len() + files.len());
        for page in [
            "etcd.1",
            "etcd-discovery.1",
            "etcd-cloudinit.1",
            "etcdctl.1",
            "etcdutl-snapshot-restore.1",
            "etcdctl-exec-watch.1",
            "etcdctl-hook-run.1",
        ] {
            assert!(programs.iter().any(|name| name == page), "{page}");
        }
        for page in [
            "etcd.conf.5",
            "etcd-hooks.5",
            "etcd-site.5",
            "etcd-cloud-config.5",
        ] {
            assert!(files.iter().any(|name| name == page), "{page}");
        }
        let read = |page: &str| fs::read_to_string(directory.path().join(page)).expect("text");
        let page = read("man1/etcdctl-hook.1");
        assert!(
            page.contains("etcd\\-hooks(5) describes the files."),
            "{page}"
        );
        let page = read("man1/etcdctl.1");
        assert!(
            page.contains(".SS Backups\n.TP\n\\fBetcdctl\\-snapshot"),
            "{page}"
        );
        assert!(
            page.contains(&format!("oxetcd {VERSION}")) && !page.contains("etcdctl\\-man"),
            "{page}"
        );
        assert_eq!(page.matches(".SH NOTES").count(), 1, "{page}");
        assert!(read("man1/etcdctl-get.1").contains("ca\\-file"));
        assert!(read("man1/etcd.1").contains(".SH \"EXIT STATUS\""));
    }
}
