//! Directs an ordinary command to the cluster of the site in which it runs.

use std::path::{Path, PathBuf};

use clap::ArgMatches;

use oxetcd_site::{find_site_file, read_name_and_members};
use oxetcd_system::host::stderr;

use super::credentials::connect_options;
use super::locate::{find_enclosing_site, require_site_at};
use crate::policy::Policy;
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
    let given = matches.get_one::<PathBuf>("site");
    if has_site_argument(verb, matches) {
        if given.is_some() {
            return Err(Exit::usage(format!(
                "{verb} takes the site as its argument, not as --site"
            )));
        }
        return Ok(global);
    }

    if !policy.uses_cluster {
        return Ok(global);
    }
    match given {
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

fn has_site_argument(verb: &str, matches: &ArgMatches) -> bool {
    match verb {
        "plan" | "render" => true,
        "status" => matches.get_one::<PathBuf>("file").is_some(),
        "apply" => matches
            .get_one::<PathBuf>("file")
            .is_some_and(|path| find_site_file(path).is_some()),
        _ => false,
    }
}
