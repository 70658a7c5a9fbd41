//! `etcdctl`: one folder per subject, and in it one file or folder per command. The README lists the folders.
//!
//! `GROUPS` is the table of commands; help, man pages and completions come from it too. The arguments are
//! normalized by `oxetcd_system::config::argv` and parsed by clap, and the flags of every command are read into
//! `GlobalOptions`. A command talks to the cluster in a `session`, and returns an [`Exit`] if it failed.

mod change;
mod cluster;
mod frame;
mod hook;
mod host;
mod keys;
mod manual;
mod site;
mod wait;

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command};

pub(crate) use frame::client_config::PORT;
pub(crate) use frame::exit_code::Exit;
pub(crate) use frame::global::GlobalOptions;
pub(crate) use frame::terminal::output::Output;

use frame::mode::Mode;
use frame::policy::{self, ChoosePolicy};
use frame::{aliases, dash, flag_name, global, terminal};
use keys::v3::fallback::{self, Attempt};
use keys::v3::{self, etcd};
use oxetcd_system::config::{API_VERSION, argv, help, summary};
use oxetcd_system::host::{client_name, stderr};

/// An `etcdctl` command: its clap definition, the function that runs it, and its retry and timeout policy.
struct Verb {
    /// The name in the clap definition, repeated here so that finding a command builds no other definitions.
    name: &'static str,
    command: fn() -> Command,
    run: fn(&GlobalOptions, &ArgMatches) -> Result<(), Exit>,
    policy: ChoosePolicy,
}

/// Creates a row of [`GROUPS`].
const fn verb(
    name: &'static str,
    command: fn() -> Command,
    run: fn(&GlobalOptions, &ArgMatches) -> Result<(), Exit>,
    policy: ChoosePolicy,
) -> Verb {
    Verb {
        name,
        command,
        run,
        policy,
    }
}

/// The commands under one heading of the help.
struct Group {
    heading: &'static str,
    verbs: &'static [Verb],
}

/// All commands, in the order the help shows them.
#[rustfmt::skip]
const GROUPS: &[Group] = &[
    Group {
        heading: "v2 keys",
        verbs: &[
            verb("ls", keys::v2::ls::command, keys::v2::ls::run, policy::request),
            verb("get", keys::v2::get::command, keys::v2::get::run, policy::request),
            verb("set", keys::v2::set::command, keys::v2::set::run, policy::request),
            verb("mk", keys::v2::mk::command, keys::v2::mk::run, policy::request),
            verb("update", keys::v2::update::command, keys::v2::update::run, policy::request),
            verb("rm", keys::v2::rm::command, keys::v2::rm::run, policy::request),
            verb("mkdir", keys::v2::mkdir::command, keys::v2::mkdir::run, policy::request),
            verb("setdir", keys::v2::setdir::command, keys::v2::setdir::run, policy::request),
            verb("updatedir", keys::v2::updatedir::command, keys::v2::updatedir::run, policy::request),
            verb("rmdir", keys::v2::rmdir::command, keys::v2::rmdir::run, policy::request),
            verb("txn", keys::v2::txn::command, keys::v2::txn::run, policy::request),
            verb("watch", keys::v2::watch::command, keys::v2::watch::run, policy::watch),
        ],
    },
    Group {
        heading: "v3 keys and leases",
        verbs: &[verb("v3", v3::command, v3::run, v3::choose_policy)],
    },
    Group {
        heading: "Hooks",
        verbs: &[
            verb("hook", hook::command, hook::run, policy::hook),
            verb("rollout", change::rollout::command, change::rollout::run, policy::patient),
            verb("restart", change::rollout::restart::command, change::rollout::restart::run, policy::patient),
            verb("exec-watch", hook::exec_watch::command, hook::exec_watch::run, policy::long_lived),
        ],
    },
    Group {
        heading: "Configuration",
        verbs: &[
            verb("init", site::init::command, site::init::run, policy::offline),
            verb("site", site::command, site::run, policy::site),
            verb("plan", site::plan::command, site::plan::run, policy::request),
            verb("render", site::render::command, site::render::run, policy::offline),
            verb("diff", change::diff::command, change::diff::run, policy::request),
            verb("apply", site::apply::command, site::apply::run, policy::patient),
            verb("undo", change::undo::command, change::undo::run, policy::patient),
            verb("history", change::history::command, change::history::run, policy::request),
        ],
    },
    Group {
        heading: "Services and locks",
        verbs: &[
            verb("announce", host::announce::command, host::announce::run, policy::announce),
            verb("with-lock", host::lock::command, host::lock::run, policy::lock),
            verb("lock", host::lock::old_command, host::lock::run, policy::lock),
        ],
    },
    Group {
        heading: "Hosts",
        verbs: &[
            verb("host", host::command, host::run, policy::host),
            verb("reboot", host::reboot::command, host::reboot::run, policy::reboot),
        ],
    },
    Group {
        heading: "Monitoring",
        verbs: &[
            verb("status", site::status::command, site::status::run, policy::status),
            verb("console", cluster::console::command, cluster::console::run, policy::console),
            verb("doctor", cluster::health::doctor::command, cluster::health::doctor::run, policy::request),
            verb("cluster-health", cluster::health::cluster_health::command, cluster::health::cluster_health::run, policy::request),
            verb("alarm", cluster::alarm::command, cluster::alarm::run, policy::request),
            verb("debug", cluster::health::debug::command, cluster::health::debug::run, policy::request),
        ],
    },
    Group {
        heading: "Cluster",
        verbs: &[
            verb("member", cluster::member::command, cluster::member::run, policy::request),
            verb("config", cluster::config::command, cluster::config::run, policy::request),
            verb("cluster-version", cluster::version::command, cluster::version::run, policy::request),
            verb("recover", cluster::recover::command, cluster::recover::run, policy::offline),
            verb("discovery", cluster::discovery::command, cluster::discovery::run, policy::offline),
        ],
    },
    Group {
        heading: "Backups",
        verbs: &[
            verb("snapshot", cluster::backup::snapshot::command, cluster::backup::snapshot::run, policy::snapshot),
            verb("export", cluster::backup::export::command, cluster::backup::export::run, policy::request),
            verb("import", cluster::backup::import::command, cluster::backup::import::run, policy::request),
        ],
    },
    Group {
        heading: "Security",
        verbs: &[
            verb("tls", cluster::security::tls::command, cluster::security::tls::run, policy::offline),
            verb("secret", cluster::security::secret::command, cluster::security::secret::run, policy::offline),
            verb("token", cluster::security::token::command, cluster::security::token::run, policy::request),
            verb("auth", cluster::security::auth::command, cluster::security::auth::run, policy::request),
            verb("user", cluster::security::user::command, cluster::security::user::run, policy::request),
            verb("role", cluster::security::role::command, cluster::security::role::run, policy::request),
        ],
    },
    Group {
        heading: "Tools",
        verbs: &[
            verb(cluster::demo::NAME, cluster::demo::command, cluster::demo::run, policy::offline),
            verb("bench", keys::bench::command, keys::bench::measure, policy::bench),
            verb("completion", manual::completion::command, manual::completion::run, policy::offline),
            verb("man", manual::man::command, manual::man::run, policy::offline),
        ],
    },
];

/// Runs `etcdctl`, prints any error, and returns the exit code. The first argument is the program name.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    client_name::note_call(&arguments, verbs().map(|verb| verb.name));

    let program = arguments.first().map(std::path::Path::new);
    let result = if program.is_some_and(|path| path.ends_with(v3::etcdutl::NAME)) {
        v3::etcdutl::run(&arguments)
    } else if matches!(&arguments[..], [_, verb] if verb == cluster::demo::NAME) {
        // Read none of the user's settings, so that an invalid one cannot stop the demo.
        cluster::demo::start()
    } else if let Some(words) = manual::completion::find_query(&arguments) {
        manual::completion::answer_query(words)
    } else {
        Mode::read().and_then(|mode| execute(mode, &arguments))
    };
    oxetcd_system::host::log_queue::flush();

    let Err(exit) = result else {
        return ExitCode::SUCCESS;
    };

    if !exit.to_text().is_empty() {
        if wants_json(arguments) {
            stderr::line(exit.to_json());
        } else {
            terminal::error::print_error(&exit);
        }
    }
    exit.code.into()
}

/// Returns whether errors must be printed as JSON. Scans the arguments directly, because they may have failed to parse.
fn wants_json(arguments: Vec<OsString>) -> bool {
    let candidates = Parser::new(Mode::Own).list_candidates(&arguments);
    let mut command = root(Mode::Own).subcommands(candidates);
    command.build();
    let Ok(words) = argv::normalize(&command, arguments) else {
        return false;
    };

    let before_separator = words.iter().take_while(|word| *word != "--");
    let formats = before_separator.filter(|word| word.to_string_lossy().starts_with("--output="));
    formats.last().is_some_and(|last| last == "--output=json")
}

fn execute(mode: Mode, arguments: &[OsString]) -> Result<(), Exit> {
    let parsed = Parser::new(mode).parse(arguments);
    let (exit, attempt) = match parsed.and_then(|parsed| parsed.check(mode)) {
        Ok(parsed) => match dispatch(mode, &parsed.matches, parsed.is_etcd) {
            Ok(()) => return Ok(()),
            Err(exit) => (exit, Attempt::Failed),
        },
        Err(exit) => (exit, Attempt::Refused),
    };
    if exit.code == 0 || Mode::is_chosen() {
        return Err(exit);
    }

    // Keep reading our variables, because one of them may be all that asks for TLS.
    let parser = Parser {
        mode,
        commands: Mode::Etcd,
    };
    let for_etcd = parser.try_parse(arguments);
    match for_etcd.filter(|parsed| parsed.is_etcd && parsed.refusal.is_none()) {
        Some(parsed) => fallback::run_if_only_v3(&parsed.matches, attempt, exit),
        None => Err(exit),
    }
}

fn dispatch(mode: Mode, matches: &ArgMatches, is_etcd: bool) -> Result<(), Exit> {
    flag_name::select(is_etcd);
    let Some((name, inner)) = matches.subcommand() else {
        return Ok(terminal::output::print(
            &manual::screens::summarize_program(mode),
        )?);
    };
    if is_etcd {
        return etcd::run(mode, matches);
    }

    let Some(verb) = verbs().find(|verb| verb.name == name) else {
        return Err(Exit::usage(format!("unknown command {name}")));
    };
    let policy = (verb.policy)(inner);
    let global = GlobalOptions::read(mode, policy, matches)?;
    let global = site::select::select_cluster(name, policy, global, inner)?;

    if mode == Mode::Etcd {
        oxetcd_agent::hook::export_variables(global::translate_endpoints());
    }
    (verb.run)(&global, inner)
}

/// A parsed command line.
struct Parsed {
    matches: ArgMatches,
    /// Whether the command emulates upstream etcdctl 3.
    is_etcd: bool,
    /// The error about a `-` where the command needs a real path.
    refusal: Option<Exit>,
}

impl Parsed {
    /// Parses the normalized `words`.
    fn new(command: &mut Command, words: &[OsString], is_etcd: bool) -> Result<Self, clap::Error> {
        let matches = command.try_get_matches_from_mut(words)?;
        Ok(Self {
            refusal: dash::check(command, &matches).err(),
            matches,
            is_etcd,
        })
    }

    /// Refuses what the parser accepts, and the command does not.
    fn check(self, mode: Mode) -> Result<Self, Exit> {
        if let Some(refusal) = self.refusal {
            return Err(refusal);
        }

        let own_command = self
            .matches
            .subcommand_name()
            .filter(|name| !self.is_etcd && *name != "v3");
        let is_given = |id: &&str| global::is_given(&self.matches, id);
        if let Some(name) = own_command
            && let Some(flag) = ["write-out", "hex"].into_iter().find(is_given)
        {
            let tip = v3::hints::suggest_etcd_command(mode, name).unwrap_or_default();
            return Err(Exit::usage(format!(
                "{name} has no --{flag}; its format is set by --output{tip}"
            )));
        }
        if let Some(name) = own_command
            && is_given(&global::TOKEN)
        {
            let tip = v3::hints::suggest_etcd_command(mode, name).unwrap_or_default();
            return Err(Exit::usage(format!(
                "{name} has no --{}; it needs --username and a password{tip}",
                global::TOKEN
            )));
        }
        Ok(self)
    }
}

/// The parser for `etcdctl` arguments, in native or etcd 3 compatibility mode.
#[derive(Clone, Copy)]
struct Parser {
    /// The mode that selects which environment variables are read.
    mode: Mode,
    /// The mode that selects which set of commands is accepted.
    commands: Mode,
}

impl Parser {
    fn new(mode: Mode) -> Self {
        Self {
            mode,
            commands: mode,
        }
    }

    /// Parses a command line.
    fn parse(self, arguments: &[OsString]) -> Result<Parsed, Exit> {
        if let Some(parsed) = self.try_parse(arguments) {
            return Ok(parsed);
        }

        let mut command = build_screens(self.mode);
        if let Some(moved) = etcd::move_early_flags(self.mode, &command, arguments) {
            return self.parse(&moved);
        }
        let words = argv::normalize(&command, arguments.iter().cloned());
        let words = words.map_err(Exit::from_local)?;
        let error = match Parsed::new(&mut command, &words, false) {
            Ok(parsed) => return Ok(parsed),
            Err(error) => explain_missing(argv::correct_tip(error, arguments), &command, &words),
        };

        if error.kind() == ErrorKind::DisplayHelp && summary::is_requested(arguments.to_vec()) {
            terminal::output::print(&manual::screens::summarize(self.mode, &words))?;
            return Err(Exit::success());
        }

        let (name, _) = command_path(&words);
        let error = aliases::adapt_suggestions(self.mode, &command, error, name);
        let mut exit = to_exit(self.mode, &error, &words);
        if exit.code == 0 {
            return Err(exit);
        }

        if self.mode == Mode::Etcd {
            if !matches!(name, "user" | "role" | "snapshot") {
                return Err(exit);
            }

            // Retry with the native commands, to accept forms that upstream etcdctl lacks, such as `role grant --path`
            // and `snapshot save --keep`.
            let native = Self {
                commands: Mode::Own,
                ..self
            };
            return native.try_parse(arguments).ok_or(exit);
        }

        let is_unknown = context(&error, ContextKind::InvalidSubcommand) == Some(name);
        if is_unknown || Self::new(Mode::Etcd).try_parse(arguments).is_some() {
            exit.message += &v3::hints::suggest_etcd_command(self.mode, name).unwrap_or_default();
        }
        Err(exit)
    }

    /// Parses a command line without building the help. Returns `None` on any error, which [`Self::parse`] then explains.
    fn try_parse(self, arguments: &[OsString]) -> Option<Parsed> {
        self.list_candidates(arguments).find_map(|candidate| {
            let mut command = root(self.mode).subcommand(candidate);
            command.build();

            let words = argv::normalize(&command, arguments.iter().cloned()).ok()?;
            let (name, inner) = command_path(&words);
            let is_etcd = etcd::is_active(self.commands, name, inner);
            Parsed::new(&mut command, &words, is_etcd).ok()
        })
    }

    /// Lists the commands whose names occur in `arguments`, in that order. There can be several, as in `announce --api v3`.
    ///
    /// The definitions are built on demand. Building all of them would dominate the startup time, and a long-running
    /// command would keep their memory.
    fn list_candidates(self, arguments: &[OsString]) -> impl Iterator<Item = Command> {
        let mut etcd_commands = etcd::commands(self.commands);
        let mut native_verbs: Vec<_> = verbs().collect();
        native_verbs.retain(|verb| !etcd::is_active(self.commands, verb.name, ""));

        arguments.iter().filter_map(move |word| {
            if let Some(position) = native_verbs.iter().position(|verb| word == verb.name) {
                let verb = native_verbs.swap_remove(position);
                return Some(etcd::extend((verb.command)()));
            }

            let position = etcd_commands.iter().position(|command| {
                word == command.get_name() || command.get_all_aliases().any(|alias| word == alias)
            })?;
            Some(etcd_commands.swap_remove(position))
        })
    }
}

/// Returns the names of the command and its subcommand. `words` must be normalized, so that a flag and its value are one word.
fn command_path(words: &[OsString]) -> (&str, &str) {
    let texts = words.iter().skip(1).filter_map(|word| word.to_str());
    let mut names = texts
        .filter(|word| !word.starts_with('-'))
        .skip_while(|word| *word == "help");
    (
        names.next().unwrap_or_default(),
        names.next().unwrap_or_default(),
    )
}

fn verbs() -> impl Iterator<Item = &'static Verb> {
    GROUPS.iter().flat_map(|group| group.verbs)
}

/// Returns each heading of the help with the commands listed below it.
fn groups(mode: Mode) -> Vec<(&'static str, Vec<Command>)> {
    let commands = |group: &Group| {
        group
            .verbs
            .iter()
            .map(|verb| (verb.command)())
            .filter(|command| !etcd::is_active(mode, command.get_name(), ""))
            .map(etcd::extend)
            .collect()
    };
    let mut groups: Vec<_> = GROUPS
        .iter()
        .map(|group| (group.heading, commands(group)))
        .collect();

    let place = if mode == Mode::Etcd { 0 } else { 3 };
    groups.insert(place, ("Commands of etcd 3", etcd::commands(mode)));
    groups
}

/// Builds the definition that prints the help screens and explains usage errors.
fn build_screens(mode: Mode) -> Command {
    command(mode).mut_subcommands(manual::screens::shorten)
}

/// Builds the complete clap definition of `etcdctl`, with all subcommands and help texts.
fn command(mode: Mode) -> Command {
    let groups = groups(mode);
    let setting = if mode == Mode::Etcd {
        "The commands of etcd 3 have the variables and the exit statuses of its etcdctl 3.7. ETCDCTL_API=2 gives them \
         their meaning for v2 keys."
    } else {
        "With ETCDCTL_API=3, the commands of etcdctl v3 need no v3, and have the variables and the exit statuses of etcd's \
         etcdctl 3.7. ETCDCTL_DEFAULT_API, or else the file /etc/etcd/default-api, has the default of that variable."
    };

    let mut command = root(mode)
        .about(
            "Command-line client of etcd, the replicated key-value store that is part of the OS. It reads and writes \
             keys, and rolls changes of files and services over your hosts.",
        )
        .help_template(manual::screens::format_overview(&groups))
        .before_help(help::heading(client_name::get()))
        .after_help(format!(
            "Flags take one dash or two, anywhere before --.\n\
             etcdctl COMMAND --help, or etcdctl help COMMAND, describes a command; -h prints a summary.\n\n\
             {setting}\n\n\
             Exit status:\n  \
             0  Success.\n  \
             1  Invalid arguments, or a local error.\n  \
             2  No member can be reached.\n  \
             3  A certificate was not accepted, by this host or by the server.\n  \
             4  The cluster refused the request or did not respond, or a key or value is missing.\n  \
             5  A member is unhealthy, doctor found a problem, a rollout is incomplete, or more than one cluster responded.\n  \
             6  diff or plan found a difference.\n\n\
             With -o json, an error is a JSON object on stderr, with exitCode and message.",
        ))
        .subcommands(groups.into_iter().flat_map(|(_, commands)| commands));
    command.build();
    command
}

/// Returns the top-level clap command with the global flags, but without subcommands or help texts.
fn root(mode: Mode) -> Command {
    Command::new(client_name::get())
        // Keep the format of the version line, because scripts parse it.
        .version(format!("version {API_VERSION}"))
        .disable_version_flag(true)
        .args(global::flags(mode))
}

/// Converts a clap error to an [`Exit`]. Prints requested help or version text and succeeds; anything else is a usage error.
fn to_exit(mode: Mode, error: &clap::Error, words: &[OsString]) -> Exit {
    let text = error.render().to_string();
    if matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
    ) {
        return terminal::output::print_help(&text).map_or_else(Exit::from, |()| Exit::success());
    }

    let text = oxetcd_base::util::redact::message(&text);
    let (name, inner) = command_path(words);
    if etcd::is_active(mode, name, inner) {
        if error.kind() == ErrorKind::MissingSubcommand {
            // Print the help and succeed when the subcommand is missing, as upstream etcdctl does.
            let mut etcdctl = build_screens(mode);
            let help = etcdctl.find_subcommand_mut(name).map(Command::render_help);
            return terminal::output::print_help(&help.unwrap_or_default().to_string())
                .map_or_else(Exit::from, |()| Exit::success());
        }

        let tip = etcd::explain_missing_flag(error, name);
        let text = tip.as_deref().unwrap_or(&text);
        return Exit::plain(etcd::parse_status(error, name), text.trim_end());
    }

    let message = unsupported_format(error).or_else(|| foreign_name(mode, error, name));
    Exit::plain(1, message.unwrap_or_else(|| String::from(text.trim_end())))
}

/// Replaces the usage line in a missing-argument error with the line from `--help`. The line that clap generates shows
/// options set by environment variables as if they were required.
fn explain_missing(mut error: clap::Error, root: &Command, words: &[OsString]) -> clap::Error {
    if error.kind() != ErrorKind::MissingRequiredArgument {
        return error;
    }

    let mut command = root;
    for word in words.iter().skip(1) {
        command = command.find_subcommand(word).unwrap_or(command);
    }
    let usage = command.clone().render_usage();
    error.insert(ContextKind::Usage, ContextValue::StyledStr(usage));

    if command.get_name() == "undo" {
        let tip = "'etcdctl history' lists the changes with their IDs, the newest first";
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![tip.into()]),
        );
    }
    error
}

/// Returns the context value `kind` of a clap error, if it is a string.
fn context(error: &clap::Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    }
}

/// Returns an error message with a tip if the unknown command is known from another tool, such as upstream etcdctl.
fn foreign_name(mode: Mode, error: &clap::Error, first: &str) -> Option<String> {
    let name = context(error, ContextKind::InvalidSubcommand).filter(|name| *name == first)?;
    let tip = if etcd::MISSING.contains(&name) {
        String::from("only etcd's own etcdctl has this command; it works with this cluster")
    } else {
        aliases::find_tip(mode, name)?
    };
    Some(format!(
        "error: unrecognized subcommand '{name}'\n\n  tip: {tip}"
    ))
}

/// Returns the message that etcdctl 0.4 prints for an invalid `--output` value, or `None` for any other error.
fn unsupported_format(error: &clap::Error) -> Option<String> {
    let value = context(error, ContextKind::InvalidValue)?;
    context(error, ContextKind::InvalidArg)?
        .starts_with("--output")
        .then(|| format!("Unsupported output format: {value}"))
}
