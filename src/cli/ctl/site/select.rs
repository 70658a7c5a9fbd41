//! Directs an ordinary command to the cluster of the site in which it runs.

use std::path::{Path, PathBuf};

use clap::ArgMatches;

use oxetcd_site::read_name_and_members;
use oxetcd_system::host::stderr;

use super::credentials::connect_options;
use super::locate::{find_enclosing_site, is_keys_file, require_site_at};
use crate::frame::policy::Policy;
use crate::{Exit, GlobalOptions, Output};

/// The commands that show or name a site's services or changes. They must never reach another
/// cluster by default.
const SITE_VERBS: [&str; 7] = [
    "console", "history", "restart", "rollout", "site", "status", "undo",
];

/// Returns the options of the command `verb`, with the members and the certificate of its site, if any.
pub(crate) fn select_cluster(
    verb: &str,
    policy: Policy,
    global: GlobalOptions,
    matches: &ArgMatches,
) -> Result<GlobalOptions, Exit> {
    if !policy.uses_cluster || connects_by_itself(verb, matches) {
        return Ok(global);
    }

    match matches.get_one::<PathBuf>("site") {
        Some(path) => connect(&global, &require_site_at(path)?),
        None if policy.acts_for_host => Ok(global),
        None => select_enclosing_site(verb, global),
    }
}

fn select_enclosing_site(verb: &str, global: GlobalOptions) -> Result<GlobalOptions, Exit> {
    let Some(file) = find_enclosing_site() else {
        return Ok(global);
    };
    let exit = match connect(&global, &file) {
        Ok(options) => return Ok(options),
        Err(exit) => exit,
    };

    // Let other commands continue, because root on a member needs no certificate.
    let is_site_verb = SITE_VERBS.contains(&verb);
    if is_site_verb && !global.has_given_peers {
        return Err(exit);
    }

    let may_expect_site = is_site_verb || !global.has_given_peers;
    if may_expect_site && global.output != Output::Json {
        stderr::line(format_args!(
            "etcdctl: warning: ignoring {}: {}",
            file.display(),
            exit.reason()
        ));
    }
    Ok(global)
}

fn connect(global: &GlobalOptions, site_file: &Path) -> Result<GlobalOptions, Exit> {
    let header = read_name_and_members(site_file)?;
    let options = connect_options(global, &header)?;
    Ok(GlobalOptions {
        site: Some(header.name),
        ..options
    })
}

/// Returns whether the command reads its site, which may be an argument, before it connects.
fn connects_by_itself(verb: &str, matches: &ArgMatches) -> bool {
    match verb {
        "plan" => true,
        "status" => matches.get_one::<PathBuf>("file").is_some(),
        "apply" => !is_keys_file(matches.get_one("file")),
        _ => false,
    }
}
