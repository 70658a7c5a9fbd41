//! Directs an ordinary command to the cluster of the site in which it runs.

use std::path::PathBuf;

use clap::ArgMatches;

use super::credentials::connect_options;
use super::locate::find_site;
use crate::ctl::policy::{Policy, SocketUse};
use crate::ctl::{Exit, GlobalOptions, Output};
use crate::host::stderr;
use crate::site::{find_site_file, is_for_other_program, read_name_and_members};

/// The commands that show or name a site's services or changes. They must never reach another
/// cluster by default.
const SITE_VERBS: [&str; 6] = ["history", "restart", "rollout", "site", "status", "undo"];

/// Returns the options of the command `verb`, with the members and the certificate of its site, if any.
pub(in crate::ctl) fn select_cluster(
    verb: &str,
    policy: Policy,
    global: GlobalOptions,
    matches: &ArgMatches,
) -> Result<GlobalOptions, Exit> {
    let is_explicit = matches.get_one::<PathBuf>("site").is_some();
    if has_site_argument(verb, matches) {
        if is_explicit {
            return Err(Exit::usage(format!(
                "{verb} takes the site as its argument, not as --site"
            )));
        }
        return Ok(global);
    }

    // A host's own services use its daemon, whatever their working directory is.
    let is_host_service = matches!(policy.socket, SocketUse::Expected);
    if !policy.uses_cluster || (is_host_service && !is_explicit) {
        return Ok(global);
    }
    let Some(file) = find_site(matches)? else {
        return Ok(global);
    };

    let header = read_name_and_members(&file);
    let has_header = header.is_ok();

    // Ignore a site.yaml that merely lies around, such as an Ansible playbook.
    let is_site = || {
        let has_services = file.with_file_name("services").is_dir();
        (has_services || has_header) && !is_for_other_program(&file)
    };
    let is_required = is_explicit || (SITE_VERBS.contains(&verb) && is_site());
    let connected = header.map_err(Exit::from).and_then(|header| {
        let options = connect_options(&global, &header)?;
        Ok(GlobalOptions {
            site: Some(header.name),
            ..options
        })
    });
    match connected {
        // Other commands must keep working for root on a member, who needs no certificate.
        Err(exit) if !is_required => {
            if is_site() && !global.has_given_peers && global.output != Output::Json {
                stderr::line(format_args!(
                    "etcdctl: warning: ignoring {}: {}",
                    file.display(),
                    exit.reason()
                ));
            }
            Ok(global)
        }
        result => result,
    }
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
