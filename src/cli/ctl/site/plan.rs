//! `etcdctl plan`: shows what applying a site would do on each host.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgMatches, Command, ValueHint, value_parser};
use serde_json::{Map, Value};

use oxetcd_base::access::site_layout as layout;

use super::commit::read_checked;
use super::comparison::compare;
use super::credentials::connect_options;
use super::input::{LoadedSite, allow_missing_option, allow_older_option, secrets_option};
use super::locate::choose_site;
use super::print::report_plan;
use crate::change::QueueWait;
use crate::change::checkout::Checkout;
use crate::frame::site_names::name_keys_in_error;
use crate::frame::terminal::diff::indent_safely;
use crate::frame::{args, session};
use crate::wait::change::report::ChangeReport;
use crate::{Exit, GlobalOptions};

const HELP: &str = "\
Example: etcdctl plan

+ marks a new path, ~ a changed one, - a removed one, and ? an effect that is unknown. No command runs. \
Exits with 0 if the plan is empty, with 6 if it is not, and with 1 if the site has a mistake.";

pub(crate) fn command() -> Command {
    Command::new("plan")
        .about("Show the files, commands and rights that applying a site would change.")
        .after_help(HELP)
        .args([
            args::positional(
                "file",
                "SITE",
                "Site file, or a directory with a site.yaml (default: --site, or the site in or above the current directory).",
            )
            .value_parser(value_parser!(PathBuf))
            .value_hint(ValueHint::AnyPath),
            secrets_option(),
            allow_missing_option(),
            allow_older_option(),
            args::switch(
                "strict",
                "Refuse a site that has warnings, with exit status 4.",
            ),
            args::switch("hooks", "Also print the generated hooks."),
        ])
}

pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let site_file = choose_site(matches.get_one("file"), matches)?;
    let mut checkout = Checkout::read_site(&site_file)?;
    let site = read_checked(&site_file, checkout.as_mut(), matches)?;
    let allowed_missing = site.read_hosts(matches, "allow-missing")?;
    let global = GlobalOptions {
        hides_values: true,
        ..connect_options(global, &site.compiled.header)?
    };

    let mut report = ChangeReport::new(global.output);
    let outcome = session::run(&global, async |session| {
        let queue = QueueWait::default();
        let mut comparison =
            compare(session, &site, &allowed_missing, Duration::ZERO, &queue).await?;
        if let Some(checkout) = &checkout
            && !matches.get_flag("allow-older")
        {
            checkout
                .annotate_plan(session, &site.compiled, &mut comparison)
                .await;
        }
        report_plan(session, site.name(), &comparison, &mut report)?;

        if matches.get_flag("hooks") {
            report_hooks(&site, &mut report)?;
        }
        if matches.get_flag("strict") {
            comparison.refuse_warnings()?;
        }
        if comparison.is_empty() {
            return Ok(());
        }

        if let Some(checkout) = &checkout
            && !matches.get_flag("allow-older")
        {
            checkout.check_divergence(session, &site.compiled).await?;
        }
        Err(Exit::different())
    });
    report.finish(outcome.map_err(|exit| name_keys_in_error(site.name(), exit)))
}

fn report_hooks(site: &LoadedSite, report: &mut ChangeReport) -> Result<(), Exit> {
    let mut text = String::new();
    let mut hooks = Map::new();

    for (key, value) in &site.compiled.keys {
        if let Some((_, service)) = layout::parse_hook_key(key) {
            let hook: Value = serde_json::from_slice(value).unwrap_or_default();
            let yaml = serde_yaml::to_string(&hook).unwrap_or_default();
            text += &format!("hook of {service}\n{}", indent_safely(&yaml));
            hooks.insert(service.to_owned(), hook);
        }
    }
    report.add("hooks", &text, Value::Object(hooks))
}
