//! `etcdctl hook`: check, list and run the hooks of a host.

pub(super) mod accept;
pub(super) mod check;
pub(super) mod convert;
mod draft;
pub(super) mod exec_watch;
mod files;
mod host_hooks;
mod key_hooks;
pub(super) mod metrics;
pub(super) mod new;
pub(super) mod other_etcd;
pub(super) mod render;
pub(super) mod retry;
pub(super) mod service;
pub(super) mod status;
mod write;

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};
use nix::unistd::{AccessFlags, access, geteuid};
use serde_json::json;

use oxetcd_agent::hook::{HookSet, run_hooks};
use oxetcd_base::api::Api;
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::json::describe_hook;
use oxetcd_hookfile::schema::keys::{
    FILE_ITEM_KEYS, HOOK_KEYS, HookKey, HookKind, TEMPLATE_ITEM_KEYS,
};
use oxetcd_hookfile::schema::opt_in::OPT_IN_FILE;
use oxetcd_system::config::summary::wrap;
use oxetcd_system::host::systemd::sandbox::is_service;

use self::service::{ConnectRetry, serve, to_exit};
use super::{Exit, GlobalOptions};
use crate::frame::hook_directories::{DIRECTORY, STATE_DIRECTORY, find_hook_directory};
use crate::frame::terminal::log::{print_line, queue_line};
use crate::frame::terminal::{output, table};
use crate::frame::{args, session};

/// The width of the help column that shows each setting and its value. A longer entry gets a line of its own.
const NAME_WIDTH: usize = 26;

/// The width of the help column that describes each setting, chosen to fit an 80-column terminal.
const HELP_WIDTH: usize = 50;

/// Generates the help text for hook files from the schema.
pub(super) fn describe_file() -> String {
    let describe = |keys: &[HookKey], kind: HookKind| -> String {
        keys.iter()
            .filter(|key| key.of == kind)
            .map(describe_key)
            .collect()
    };

    format!(
        "A hook is a YAML file NAME.yaml in {DIRECTORY}, with these keys (shown with their default, or an \
         example):\n\n{}\nBy default the command runs for each change, with the environment variables of \
         exec-watch. Such a hook also takes:\n\n{}\nA state hook has reload, restart, templates or once. It acts on the current state of the keys \
         instead, and also takes:\n\n{}\nEach item of templates has:\n\n{}\nAn item of files is a template, or has dest and one \
         of:\n\n{}\nThe directory and the files must belong to root and be \
         writable by root only. If /etc/oxetcd exists, it takes the place of /etc/etcd, which may then belong to etcd.\n\nIf the directory has a file {OPT_IN_FILE} with a line such as `prefixes: [/hooks/web]`, \
         each key below those prefixes is a hook too. Whoever may write such a key is root on this host.",
        describe(HOOK_KEYS, HookKind::Any),
        describe(HOOK_KEYS, HookKind::Events),
        describe(HOOK_KEYS, HookKind::State),
        describe(TEMPLATE_ITEM_KEYS, HookKind::State),
        describe(FILE_ITEM_KEYS, HookKind::State),
    )
}

fn describe_key(key: &HookKey) -> String {
    let mut lines = String::new();
    let mut first = format!("{}: {}", key.name, key.value);
    if first.len() > NAME_WIDTH {
        lines.push_str(&format!("  {first}\n"));
        first.clear();
    }

    // Wrap the text here, because clap's own wrapping would lose the indentation.
    let lead = format!("  {first:NAME_WIDTH$} ");
    lines += &wrap(&lead, key.help, lead.len(), lead.len() + HELP_WIDTH);
    lines + "\n"
}

pub(super) fn command() -> Command {
    let directory = directory_option();
    let names = Arg::new("name").value_name("NAME").num_args(0..);
    let about = "Manage the hooks that rewrite files and reload services when keys change.";

    Command::new("hook")
        .about(about)
        .long_about(format!("{about}\n\n{}", describe_file()))
        .after_help("Example: etcdctl hook check && etcdctl hook run --all")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            Command::new("check")
                .about("Check hooks, render their templates from the current keys, and print their errors.")
                .after_help("Example: etcdctl hook check proxy")
                .args([
                    directory.clone(),
                    names.clone().help("Hooks to check, each by its name or the path of its file (default: all)."),
                    state_option(),
                    args::switch("render", "Fail if the keys cannot be read to render the templates (default: warn)."),
                ]),
        )
        .subcommand(
            Command::new("list")
                .about("List the hooks with their keys, commands and files.")
                .after_help("Example: etcdctl hook list")
                .args([directory.clone(), state_option()]),
        )
        .subcommand(status::command().arg(state_option()))
        .subcommand(new::command().arg(directory.clone()))
        .subcommand(
            Command::new("schema")
                .about("Print the JSON Schema of a hook file, for editors.")
                .after_help("Example: etcdctl hook schema >hook.schema.json"),
        )
        .subcommand(convert::command())
        .subcommand(
            Command::new("run")
                .about("Watch the keys and run the commands until SIGINT or SIGTERM.")
                .long_about(format!(
                    "Watch the keys and run the commands until SIGINT or SIGTERM.\n\n{}",
                    describe_file()
                ))
                .after_help("Example: etcdctl hook run --all")
                .args([
                    directory,
                    names.help("Hooks to run."),
                    args::switch("all", "Run all hooks; invalid ones are reported and skipped."),
                    args::switch(
                        "once",
                        "Dry run: print what the templates would change in their files, and exit. hook write writes them.",
                    ),
                    state_option(),
                ]),
        )
        .subcommand(write::command().args([
            directory_option(),
            state_option().help(format!("Directory of the state files of the hook service (default: {STATE_DIRECTORY}).")),
        ]))
        .subcommand(accept::command().arg(state_option()))
        .subcommand(retry::command().arg(state_option()))
        .subcommand(metrics::command().arg(state_option()))
}

fn directory_option() -> Arg {
    args::option("dir", "DIRECTORY", "Directory of the hooks.")
        .default_value(find_hook_directory().into_os_string())
        .value_parser(value_parser!(PathBuf))
}

fn api_option(help: &'static str) -> Arg {
    args::option("api", "API", help)
        .value_parser(Api::NAMES)
        .default_value("v2")
}

fn read_api(matches: &ArgMatches) -> Api {
    let api = args::text(matches, "api").and_then(Api::from_name);
    api.unwrap_or_default()
}

fn state_option() -> Arg {
    Arg::new("state-dir")
        .long("state-dir")
        .value_name("DIRECTORY")
        .value_parser(value_parser!(PathBuf))
        .value_hint(ValueHint::DirPath)
        .help(format!(
            "Directory of the state files, which record what was handled (default: $STATE_DIRECTORY, or \
             {STATE_DIRECTORY}; for an ordinary user's own hooks, ~/.local/state/etcd-hooks)."
        ))
}

pub(super) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let (verb, matches) = args::subcommand(matches)?;
    match verb {
        "check" => check(global, matches),
        "accept" => accept::run(global, matches, &state_directory(matches)),
        "convert" => convert::run(global, matches),
        "list" => list(global, matches),
        "metrics" => metrics::run(matches, &state_directory(matches)),
        "new" => new::run(global, matches, directory(matches)),
        "retry" => retry::run(global, matches, &state_directory(matches)),
        "run" if matches.get_flag("once") => {
            let state = state_directory(matches);
            let hooks = open_all(matches, &state)?;
            let names = names_or_all(&hooks, matches)?;
            let printing = check::print_differences(global, &hooks, &names, &state);
            session::block_on(None, printing)
        }
        "run" => run_until_stopped(global, matches),
        "schema" => {
            let mut schema = describe_hook();
            schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
            Ok(output::print(&format!("{schema:#}\n"))?)
        }
        "status" => status::run(global, matches, &state_directory(matches)),
        "write" => {
            // Use `--state-dir` or the default path, but not the `STATE_DIRECTORY` environment
            // variable. `hook write` runs in another service's `ExecStartPre=`, so that variable
            // names the other service's directory.
            let state = matches.get_one::<PathBuf>("state-dir");
            let state = state.map_or(Path::new(STATE_DIRECTORY), PathBuf::as_path);

            let hooks = open_all(matches, state)?;
            let names = names_or_all(&hooks, matches)?;
            host_hooks::check_own_state(matches, &names, state)?;
            write::run(global, matches, &hooks, &names, state)
        }
        _ => Err(Exit::usage(
            "hook: expected accept, check, convert, list, metrics, new, retry, run, schema, status or write",
        )),
    }
}

fn check(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let must_render = matches.get_flag("render");
    let arguments = matches.get_many::<String>("name").into_iter().flatten();
    let (paths, names): (Vec<_>, Vec<_>) =
        arguments.partition(|argument| draft::is_path(argument, directory(matches)));

    match (paths.first(), names.first()) {
        (Some(path), Some(name)) => Err(Exit::usage(format!(
            "hook check: {path} is a path, but {name} is a name; give only paths or only names"
        ))),
        (Some(_), None) => check_paths(global, &paths, must_render),
        (None, _) => {
            let state = state_directory(matches);
            let hooks = open_all(matches, &state)?;
            let state = names.is_empty().then_some(state.as_path());
            let names = names_or_all(&hooks, matches)?;
            session::block_on(None, async {
                // Only these hooks are this host's own. A path may name the hook of any host.
                other_etcd::warn_of_turns(global, &hooks, &names).await;
                check::check(global, &hooks, &names, must_render, state).await
            })
        }
    }
}

fn check_paths(global: &GlobalOptions, paths: &[&String], must_render: bool) -> Result<(), Exit> {
    let mut errors = Vec::new();
    for path in paths {
        let checked = draft::open(Path::new(path)).and_then(|hooks| {
            let checking = check::check(global, &hooks, hooks.names(), must_render, None);
            session::block_on(None, checking)
        });
        errors.extend(checked.err().map(|exit| exit.message));
    }

    if errors.is_empty() {
        Ok(())
    } else {
        Err(Exit::plain(1, errors.join("\n")))
    }
}

fn directory(matches: &ArgMatches) -> &Path {
    args::read_path(matches, "dir")
}

/// Creates a directory and its parents. Hooks refuse one that others can write, as under umask 002.
fn create_directory(path: &Path) -> std::io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o755).create(path)
}

fn open_directory(matches: &ArgMatches) -> Result<HookDirectory, Exit> {
    HookDirectory::warn_of_misnamed(directory(matches), print_line);
    HookDirectory::open(directory(matches)).map_err(|error| Exit::plain(1, error.to_string()))
}

/// Opens the hook directory, and adds the saved copies of the hooks defined in keys.
fn open_all(matches: &ArgMatches, state: &Path) -> Result<HookDirectory, Exit> {
    let mut hooks = open_directory(matches)?;
    key_hooks::add(&mut hooks, state);
    Ok(hooks)
}

/// Returns the hook names on the command line. Fails if a named hook does not exist.
fn given_names<'a>(
    hooks: &HookDirectory,
    matches: &'a ArgMatches,
) -> Result<Vec<&'a String>, Exit> {
    let names: Vec<&String> = matches.get_many("name").into_iter().flatten().collect();
    match names.iter().find(|name| !hooks.names().contains(name)) {
        Some(name) => Err(Exit::usage(format!("hook {name} not found"))),
        None => Ok(names),
    }
}

fn names_or_all(hooks: &HookDirectory, matches: &ArgMatches) -> Result<Vec<String>, Exit> {
    let names = given_names(hooks, matches)?;
    if names.is_empty() {
        return Ok(hooks.names().to_vec());
    }
    Ok(names.into_iter().cloned().collect())
}

fn list(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let hooks = open_all(matches, &state_directory(matches))?;

    let mut rows = Vec::new();
    let mut items = Vec::new();
    for name in hooks.names() {
        let (key, source, command, files) = match hooks.read(name) {
            Ok(hook) => (
                hook.format_keys(),
                hook.source.as_ref().map(|source| source.label()),
                hook.command_line(),
                Vec::from_iter(hook.list_dests().map(|dest| dest.display().to_string())),
            ),
            Err(error) => {
                let first_line = error.to_string().lines().take(1).collect();
                (String::from("-"), None, first_line, Vec::new())
            }
        };

        let mut item = json!({ "name": name, "key": key, "command": command });
        if let Some(source) = &source {
            item["source"] = json!(source);
        }
        if !files.is_empty() {
            item["files"] = json!(files);
        }
        items.push(item);

        let source = source.unwrap_or_else(|| String::from("local"));
        rows.push([name.clone(), key, source, files.join(" "), command]);
    }

    let has = |field: &str| items.iter().any(|item| item.get(field).is_some());
    let text = match (has("source"), has("files")) {
        (true, true) => format_list(&rows, [0, 1, 2, 3, 4]),
        (true, false) => format_list(&rows, [0, 1, 2, 4]),
        (false, true) => format_list(&rows, [0, 1, 3, 4]),
        (false, false) => format_list(&rows, [0, 1, 4]),
    };
    global.output.print_result(&text, &json!(items))
}

/// Formats the table of `hook list`, with only the columns at the positions `shown`.
fn format_list<const N: usize>(rows: &[[String; 5]], shown: [usize; N]) -> String {
    const HEADINGS: [&str; 5] = ["NAME", "KEY", "SOURCE", "FILES", "COMMAND"];

    let to_cell = |text: &String| table::or_dash(Some(text).filter(|text| !text.is_empty()));
    let rows = Vec::from_iter(
        rows.iter()
            .map(|row| shown.map(|column| to_cell(&row[column]))),
    );
    table::aligned(shown.map(|column| HEADINGS[column]), &rows)
}

fn run_until_stopped(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    oxetcd_agent::hook::raise_open_files();
    let hooks = open_directory(matches)?;
    let names = given_names(&hooks, matches)?;
    let all = matches.get_flag("all");
    if all != names.is_empty() {
        return Err(Exit::usage("hook run: expected names of hooks, or --all"));
    }

    let state = state_directory(matches);
    host_hooks::check_own_state(matches, &names_or_all(&hooks, matches)?, &state)?;
    create_directory(&state).map_err(|error| {
        Exit::usage(format!(
            "cannot create {}: {error}; choose another directory with --state-dir",
            state.display()
        ))
    })?;
    if find_personal_state().as_ref() == Some(&state) {
        print_line(None, &format!("using --state-dir {}", state.display()));
    }

    let set = HookSet {
        directory: directory(matches).to_owned(),
        names: (!all).then(|| names.into_iter().cloned().collect()),
        state,
    };

    let mut errors = Vec::new();
    let loaded = set.load(|error| errors.push(error.to_string()));
    if !all && !errors.is_empty() {
        return Err(Exit::plain(1, errors.join("\n")));
    }
    errors
        .iter()
        .flat_map(|error| error.lines())
        .for_each(|error| print_line(None, error));

    let has_opted_in = all && set.directory.join(OPT_IN_FILE).exists();
    // A service that starts before its first hook exists waits for it.
    let may_wait = has_opted_in || all && hooks.names().is_empty() && is_service();
    let Some(loaded) = loaded.filter(|loaded| may_wait || loaded.values().any(Option::is_some))
    else {
        return Err(Exit::usage("no hook to run"));
    };

    let uses_v2 = loaded.values().flatten().any(|hook| hook.api() == Api::V2);
    serve(
        global,
        uses_v2,
        ConnectRetry::UntilReached,
        async |client, shutdown| {
            // Hooks that are defined in keys must come from an authenticated server, or they could
            // be forged. If no endpoint authenticates the server, fall back to `client`. That is
            // safe, because the hook loader then refuses to run such hooks.
            let verified = key_hooks::to_verified_client(global, &client)
                .unwrap_or_else(|| Arc::clone(&client));
            let ended = run_hooks(set, loaded, client, verified, shutdown, queue_line).await;
            ended.map(|()| 0).map_err(|error| to_exit(&error))
        },
    )
}

fn state_directory(matches: &ArgMatches) -> PathBuf {
    let of_systemd = || {
        let all = std::env::var("STATE_DIRECTORY").ok()?;
        let first = all.split(':').next().filter(|first| !first.is_empty());
        first.map(PathBuf::from)
    };

    let given = matches.get_one::<PathBuf>("state-dir").cloned();
    given
        .or_else(of_systemd)
        .unwrap_or_else(|| choose_default_state(matches))
}

/// Returns the host's state directory, unless the command concerns an ordinary user's own hooks.
fn choose_default_state(matches: &ArgMatches) -> PathBuf {
    let shared = PathBuf::from(STATE_DIRECTORY);
    let Some(personal) = find_personal_state() else {
        return shared;
    };

    let has_own_hooks = match matches.try_get_one::<PathBuf>("dir") {
        Ok(Some(directory)) => *directory != find_hook_directory(),
        Ok(None) | Err(_) => personal.exists() && !shared.exists(),
    };
    if has_own_hooks { personal } else { shared }
}

/// Returns the state directory for a user who may not write that of the host.
fn find_personal_state() -> Option<PathBuf> {
    if geteuid().is_root() || access(STATE_DIRECTORY, AccessFlags::W_OK).is_ok() {
        return None;
    }

    let base = match std::env::var_os("XDG_STATE_HOME").map(PathBuf::from) {
        Some(base) if base.is_absolute() => base,
        Some(_) | None => std::env::home_dir()?.join(".local/state"),
    };
    Some(base.join("etcd-hooks"))
}

#[cfg(test)]
mod tests {
    use oxetcd_hookfile::schema::file::parse;

    use super::*;

    /// A file with these keys and the values that the help shows.
    fn file(wanted: impl Fn(&HookKey) -> bool) -> String {
        let excludes_command = |key: &HookKey| matches!(key.name, "reload" | "restart");
        let keys = HOOK_KEYS
            .iter()
            .filter(|key| wanted(key) && !excludes_command(key));
        keys.map(|key| format!("{}: {}\n", key.name, key.value))
            .collect()
    }

    #[test]
    fn the_help_shows_every_key_with_a_valid_value_and_the_real_default() {
        for kind in [HookKind::Events, HookKind::State] {
            let is_of = |key: &HookKey| [HookKind::Any, kind].contains(&key.of);
            // A state hook is recursive by default, which the example of `vars` relies on.
            let applies =
                |key: &HookKey| is_of(key) && (kind == HookKind::Events || key.name != "recursive");
            assert!(parse(&file(applies)).is_ok(), "{kind:?}");

            // Without another key of its own kind the hook would not be one by state.
            let is_needed = |key: &HookKey| matches!(key.name, "key" | "command" | "templates");
            let required = file(|key| is_of(key) && is_needed(key));
            let with_defaults = |key: &HookKey| {
                is_of(key) && (key.is_default && key.name != "recursive" || is_needed(key))
            };
            let (with_defaults, required) = (parse(&file(with_defaults)), parse(&required));

            // A hook records whether these settings are written, because other defaults depend on that.
            let unwritten = format!("{with_defaults:?}")
                .replace("timeout: Some(300s)", "timeout: None")
                .replace("strict: Some(true)", "strict: None")
                .replace("wait: Some(Wait { min: 1s, max: 10s })", "wait: None");
            let drop_text = |shown: &str| Some(shown.split_once("HookText(")?.0.to_owned());
            let expected = drop_text(&format!("{required:?}")).expect("a hook");
            assert_eq!(drop_text(&unwritten), Some(expected));
        }
        let keys = || {
            HOOK_KEYS
                .iter()
                .chain(TEMPLATE_ITEM_KEYS)
                .chain(FILE_ITEM_KEYS)
        };
        let help = describe_file();
        let words: Vec<&str> = help.split_whitespace().collect();
        let words = words.join(" ");
        assert!(keys().all(|key| words.contains(key.help)));
        assert!(
            help.lines()
                .filter(|line| line.starts_with("  "))
                .all(|line| line.len() <= 80)
        );
        assert!(keys().all(|key| key.help.ends_with('.')));
    }
}
