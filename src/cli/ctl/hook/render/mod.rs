//! `etcdctl render`: renders a host's files from keys files, without contacting a cluster.

mod site;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgMatches, Command, CommandFactory, Parser, ValueHint};
use serde::Serialize;
use serde_json::json;

use oxetcd_agent::hook::{CheckoutHook, SecretTemplates, Shutdown};
use oxetcd_fleet::report::is_valid_name;
use oxetcd_hookfile::offline::{OfflineHost, render_offline};
use oxetcd_system::host::private_directory;

use self::site::{Hooks, SiteKeys};
use crate::frame::hook_directories::find_hook_directory;
use crate::frame::terminal::diff::to_safe_line;
use crate::frame::terminal::log::print_line;
use crate::frame::{args, session};
use crate::{Exit, GlobalOptions};

const HELP: &str = "\
Examples:
  etcdctl render . --host w1 --out rendered
  etcdctl render keys.yaml stand-ins.yaml --host w1 --out rendered

A template with dest: /etc/web.conf is written to rendered/etc/web.conf. No command runs, unless --check is given. \
Exits with 1 if a hook fails; the files of the other hooks are still written.

For a site, etcdctl render . checks the templates for all hosts, and --host with --out writes the files of one.";

#[derive(Parser)]
#[command(name = "render", about = "Check a site, or write the files of a host, without a server.", after_help = HELP)]
struct RenderFlags {
    #[arg(
        value_name = "FILE",
        required = true,
        value_hint = ValueHint::FilePath,
        help = "A site (default: the current one), or a keys file; - for stdin. Further keys files add or replace keys, such as secrets and announcements."
    )]
    files: Vec<PathBuf>,
    #[arg(
        long,
        value_name = "DIRECTORY",
        value_hint = ValueHint::DirPath,
        help = "Directory that stands for / on the host. A new one gets mode 0700."
    )]
    out: Option<PathBuf>,
    #[arg(
        long,
        value_name = "NAME",
        help = "Name of the host, for host.name and for the keys of vars."
    )]
    host: Option<String>,
    #[arg(long, value_name = "ADDRESS", help = "Value of host.address.")]
    address: Option<String>,
    #[arg(
        long,
        value_name = "DIRECTORY",
        value_hint = ValueHint::DirPath,
        help = "Directory of the hooks (default without --hooks-from: hooks.d beside FILE, or else /etc/etcd/hooks.d)."
    )]
    hooks_dir: Option<PathBuf>,
    #[arg(
        long,
        value_name = "PREFIX",
        value_delimiter = ',',
        help = "Prefix in the keys files whose keys are hook files. Can be repeated."
    )]
    hooks_from: Vec<String>,
    #[arg(
        long,
        value_name = "NAME",
        value_delimiter = ',',
        help = "Hook to render (default: all). Can be repeated."
    )]
    hook: Vec<String>,
    #[arg(
        long,
        help = "Run the check of each template and copy on its file, as the current user."
    )]
    check: bool,
}

#[derive(Default, Serialize)]
struct HookResult {
    name: String,
    files: Vec<PathBuf>,
    warnings: Vec<String>,
    error: Option<String>,
}

/// A renderer that writes one host's files into the output directory.
struct HostRenderer<'a> {
    keys: &'a SiteKeys,
    host: OfflineHost,
    root: PathBuf,
    /// The name of the hook that writes each destination path, for detecting conflicts.
    writers: BTreeMap<PathBuf, String>,
}

pub(crate) fn command() -> Command {
    RenderFlags::command()
}

/// Writes the files of all selected hooks, and prints their paths.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let flags: RenderFlags = args::parse(matches)?;
    if !flags.host.as_deref().is_none_or(is_valid_name) {
        return Err(Exit::usage(
            "--host: expected a name as etcdctl host list shows it",
        ));
    }

    let Some(out) = flags.out.clone() else {
        return Err(Exit::usage("--out is required for a keys file"));
    };

    let keys = SiteKeys::read(&flags.files)?;
    let hooks = select_hooks(&flags, &keys)?;
    let mut renderer = HostRenderer {
        keys: &keys,
        host: OfflineHost {
            name: flags.host,
            address: flags.address,
        },
        root: create_root(&out)?,
        writers: BTreeMap::new(),
    };

    let mut results = Vec::new();
    for (name, hook) in &hooks {
        let mut result = HookResult {
            name: name.clone(),
            ..HookResult::default()
        };
        result.error = match hook {
            Ok(hook) => renderer.write(hook, &mut result).err(),
            Err(error) => Some(error.to_string()),
        };
        results.push(result);
    }

    // Run the checks after all files are written, because a file may include another hook's file.
    if flags.check {
        session::runtime()?.block_on(run_checks(&hooks, &keys, &mut results))?;
    }

    for path in results.iter_mut().flat_map(|result| &mut result.files) {
        *path = out.join(path.trim_prefix(&renderer.root));
    }
    report(global, &results)
}

/// Returns the hooks that the command line selects, omitting hooks without templates.
fn select_hooks(flags: &RenderFlags, keys: &SiteKeys) -> Result<Hooks, Exit> {
    let mut hooks = keys.read_hooks(&flags.hooks_from)?;
    if let Some(directory) = &flags.hooks_dir {
        site::add_directory(&mut hooks, directory)?;
    } else if flags.hooks_from.is_empty() {
        let beside = flags
            .files
            .first()
            .map(|file| file.with_file_name("hooks.d"));
        let beside = beside.filter(|directory| directory.is_dir());
        site::add_directory(&mut hooks, &beside.unwrap_or_else(find_hook_directory))?;
    }

    hooks.retain(|_, found| !found.as_ref().is_ok_and(|found| !found.hook.has_files()));
    if let Some(name) = flags.hook.iter().find(|name| !hooks.contains_key(*name)) {
        return Err(Exit::usage(format!(
            "--hook: there is no hook {name} with `templates` or `files`"
        )));
    }
    hooks.retain(|name, _| flags.hook.is_empty() || flags.hook.contains(name));

    if hooks.is_empty() {
        return Err(Exit::usage(
            "found no hook with `templates` or `files`; name the hooks with --hooks-dir or --hooks-from",
        ));
    }
    Ok(hooks)
}

/// Creates the directory of `--out`, and returns its canonical path.
pub(crate) fn create_root(out: &Path) -> Result<PathBuf, Exit> {
    // Use 0700, because a rendered file can contain secrets and still be world-readable. On the
    // real host, such a file relies on its directory's permissions.
    let created = private_directory::create(out);
    let root = created
        .and_then(|()| out.canonicalize())
        .map_err(Exit::cannot("create", out.display()))?;

    if root == Path::new("/") {
        return Err(Exit::usage(
            "--out must not be /; to write the files of this host, use etcdctl hook write",
        ));
    }
    if root.to_str().and(out.to_str()).is_none() {
        return Err(Exit::usage("--out: the path must be UTF-8"));
    }
    Ok(root)
}

impl HostRenderer<'_> {
    /// Writes the files of one hook, and adds the files' paths and the hook's warnings to `result`.
    fn write(&mut self, found: &CheckoutHook, result: &mut HookResult) -> Result<(), String> {
        let CheckoutHook { hook, directory } = found;
        result.warnings = self.keys.warn_of_missing(hook);
        result.warnings.extend(hook.list_warnings());
        result
            .warnings
            .extend(hook.list_advice().into_iter().map(|advice| advice.text));
        if let Some(mistake) = hook.list_refusals().into_iter().next() {
            return Err(mistake.text);
        }

        let keys = self.keys.list(hook.api);
        let rendering = render_offline(&result.name, hook, directory, &keys, &self.host);
        let secret =
            SecretTemplates::select(&result.name, hook, |key| self.keys.is_secret(hook.api, key));
        result.warnings.extend(
            rendering
                .warnings
                .iter()
                .map(|warning| secret.hide(warning)),
        );
        let paths = rendering
            .paths
            .map_err(|error| secret.hide(&error.to_string()))?;

        for path in &paths {
            let writer = self.writers.entry(path.dest.clone());
            let writer = writer.or_insert_with(|| result.name.clone());
            if *writer != result.name {
                return Err(format!(
                    "{} is also written by the hook {writer}; select the hooks of this host with --hook",
                    path.dest.display()
                ));
            }
        }

        result.files =
            CheckoutHook::write(&self.root, &paths).map_err(|error| error.to_string())?;
        Ok(())
    }
}

/// Runs each template's `check` command on its rendered file. Skips hooks that have already failed.
async fn run_checks(
    hooks: &Hooks,
    keys: &SiteKeys,
    results: &mut [HookResult],
) -> Result<(), Exit> {
    let shutdown = Shutdown::listen().map_err(Exit::cannot("install", "signal handlers"))?;
    shutdown.set_grace([Duration::ZERO].into_iter());

    for result in results.iter_mut().filter(|result| result.error.is_none()) {
        let Some(Ok(found)) = hooks.get(&result.name) else {
            continue;
        };
        if found.hook.files.check.is_some() {
            let warning = "the hook-level `check` was not run, because it needs the files at their real paths";
            result.warnings.push(warning.to_owned());
        }
        if found.has_file_check_in_place() {
            let warning = "a `check` without {{path}} was not run, because it needs its file at the real path";
            result.warnings.push(warning.to_owned());
        }

        let is_secret = keys.has_secret_value(&found.hook);
        result.error = match found
            .check(&result.name, &result.files, is_secret, &shutdown)
            .await
        {
            Ok(()) => None,
            Err(error) if is_secret => Some(format!(
                "{error}; its output is hidden, because the hook reads a secret"
            )),
            Err(error) => Some(error.to_string()),
        };
    }
    Ok(())
}

/// Prints the written paths and the warnings. Fails if any hook had an error.
fn report(global: &GlobalOptions, results: &[HookResult]) -> Result<(), Exit> {
    let mut paths = String::new();
    let mut errors = Vec::new();
    for result in results {
        for warning in &result.warnings {
            print_line(Some(&result.name), &format!("warning: {warning}"));
        }
        for path in &result.files {
            paths += &to_safe_line(path.as_os_str().as_encoded_bytes());
            paths.push('\n');
        }
        if let Some(error) = &result.error {
            errors.push(to_safe_line(
                format!("{}: error: {error}", result.name).as_bytes(),
            ));
        }
    }

    // If there are hook errors and printing fails too, return the hook errors. A closed pipe must
    // not hide them.
    let printed = global
        .output
        .print_result(&paths, &json!({ "hooks": results }));
    if !errors.is_empty() {
        return Err(Exit::plain(1, errors.join("\n")));
    }
    printed
}
