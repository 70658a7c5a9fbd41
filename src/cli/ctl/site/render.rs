//! `etcdctl render SITE`: checks a site without a cluster, and writes the files of one host.

use std::path::{Path, PathBuf};

use clap::{ArgMatches, Command};
use serde_json::json;

use oxetcd_agent::hook::CheckoutHook;
use oxetcd_hookfile::offline::OfflineHost;
use oxetcd_hookfile::wanted::Rendered;
use oxetcd_site::plan::render_site;
use oxetcd_system::host::stderr;

use super::commit::read_checked;
use super::input::{LoadedSite, refuse_flags, secrets_option};
use super::locate::{choose_site, format_diagnostic, is_keys_file};
use super::print::warning_to_json;
use crate::change::checkout::Checkout;
use crate::frame::args;
use crate::frame::terminal::diff::to_safe_line;
use crate::hook::render as keys_render;
use crate::{Exit, GlobalOptions, Output};

pub(crate) fn command() -> Command {
    keys_render::command()
        .mut_arg("files", |files| files.required(false))
        .arg(secrets_option())
}

/// Renders a site, or else keys files.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let paths = Vec::from_iter(matches.get_many::<PathBuf>("files").into_iter().flatten());
    if is_keys_file(paths.first().copied()) {
        refuse_flags(matches, &["secrets", "site"], "a site")?;
        return keys_render::run(global, matches);
    }

    let site_file = choose_site(paths.first().copied(), matches)?;
    refuse_flags(
        matches,
        &["hooks_dir", "hooks_from", "hook", "check"],
        "keys files",
    )?;
    if paths.len() > 1 {
        return Err(Exit::usage(
            "render takes one site; pass its secrets with --secrets",
        ));
    }

    // Continue without git, because no host gets these files. The loader then trusts no link to an untracked file.
    let mut checkout = Checkout::read_site(&site_file).unwrap_or_else(|error| {
        if global.output != Output::Json {
            let cause = to_safe_line(error.to_string().as_bytes());
            stderr::line(format_args!(
                "etcdctl: warning: the checkout may be incomplete: {cause}"
            ));
        }
        None
    });
    let site = read_checked(&site_file, checkout.as_mut(), matches)?;
    render(global, &site, matches)
}

fn render(global: &GlobalOptions, site: &LoadedSite, matches: &ArgMatches) -> Result<(), Exit> {
    let out = matches.get_one::<PathBuf>("out");
    let host = OfflineHost {
        name: site.read_hosts(matches, "host")?.pop(),
        address: args::text(matches, "address").map(str::to_owned),
    };
    if out.is_some() != host.name.is_some() {
        return Err(Exit::usage("--host and --out must be given together"));
    }

    let (paths, warnings) = render_site(&site.compiled, &site.secrets, &host)?;
    if global.output != Output::Json {
        for warning in &warnings {
            stderr::line(format_diagnostic(warning));
        }
    }

    let mut files = Vec::new();
    let mut text = format!("the site {} is valid\n", site.name());
    if let Some(out) = out {
        files = write_paths(out, &paths)?;
        text = files
            .iter()
            .map(|file| to_safe_line(file.as_bytes()) + "\n")
            .collect();
    }

    let findings = Vec::from_iter(warnings.iter().map(warning_to_json));
    let json = json!({ "site": site.name(), "files": files, "findings": findings });
    global.output.print_result(&text, &json)
}

/// Creates `paths` below `out`, and returns their names there.
fn write_paths(out: &Path, paths: &[Rendered]) -> Result<Vec<String>, Exit> {
    let root = keys_render::create_root(out)?;
    let written = CheckoutHook::write(&root, paths).map_err(Exit::from_local)?;

    let names = written.iter().map(|path| out.join(path.trim_prefix(&root)));
    Ok(names.map(|path| path.display().to_string()).collect())
}
