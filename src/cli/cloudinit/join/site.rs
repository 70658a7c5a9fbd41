//! Checks that `--join` does not take a host out of a site whose services it still runs.
//!
//! Those services would keep running, but no apply could change or retire them.

use std::path::Path;

use oxetcd_base::util::user_file::{self, SIZE_MAX};
use oxetcd_hookfile::schema::opt_in::{OPT_IN_FILE, parse_opt_in};
use oxetcd_hookfile::schema::stored::read_key_hooks;

use crate::paths::{HOOK_DIRECTORY, HOOK_STATE_DIRECTORY};
use crate::plan::{Plan, Step};

/// A change of site that needs the operator's confirmation.
#[derive(Debug, thiserror::Error)]
#[error(
    "this host runs {services} for the site {current}, but the document opts it in to {wanted}, so no apply could \
     change that any more. Join it with the document of {current}, or first take it out of that site's groups and apply. \
     To leave the site anyway, pass --change-site"
)]
pub(crate) struct Departure {
    current: String,
    services: String,
    wanted: String,
}

/// Fails if `plan` ends the opt-in to a site of which this host has services.
pub(super) fn check(root: &Path, plan: &Plan) -> Result<(), Departure> {
    let [directory, state] =
        [HOOK_DIRECTORY, HOOK_STATE_DIRECTORY].map(|path| root.join(path.trim_start_matches('/')));
    let present = user_file::read(&directory.join(OPT_IN_FILE), SIZE_MAX).unwrap_or_default();
    let Some(current) = read_site(&present) else {
        return Ok(());
    };

    let wanted = read_site(&predict_opt_in(plan, present));
    if wanted.as_ref() == Some(&current) {
        return Ok(());
    }

    let services = match read_key_hooks(&directory, &state) {
        Ok(mut hooks) => {
            hooks.retain(|_, hook| hook.site_name().is_some());
            if hooks.is_empty() {
                return Ok(());
            }
            Vec::from_iter(hooks.into_keys()).join(", ")
        }
        Err(error) => format!("unknown services ({error})"),
    };
    Err(Departure {
        current,
        services,
        wanted: wanted.map_or_else(
            || String::from("no site"),
            |site| format!("the site {site}"),
        ),
    })
}

/// Returns the text that the opt-in file has after `plan`. A missing file counts as empty.
fn predict_opt_in(plan: &Plan, mut text: String) -> String {
    let opt_in = format!("{HOOK_DIRECTORY}{OPT_IN_FILE}");
    for step in &plan.steps {
        if let Step::Write(file) = step
            && file.path == opt_in
        {
            text = String::from_utf8_lossy(&file.content).into_owned();
        } else if matches!(step, Step::Remove { path, .. } if *path == opt_in) {
            text.clear();
        }
    }
    text
}

fn read_site(opt_in: &str) -> Option<String> {
    parse_opt_in(opt_in).ok()?.site
}
