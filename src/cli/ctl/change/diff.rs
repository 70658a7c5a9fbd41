//! `etcdctl diff`: shows what `etcdctl apply` would change.

use std::path::PathBuf;

use clap::{ArgMatches, Command, CommandFactory, Parser, ValueHint};

use super::check::check_change;
use super::file::{KeysFileFlags, list_new_values};
use super::file_checkout::OlderCheckout;
use super::hook_changes::render_changes;
use crate::frame::hook_directories::find_hook_directory;
use crate::frame::{args, session};
use crate::wait::change::report::ChangeReport;
use crate::{Exit, GlobalOptions};

#[derive(Parser)]
#[command(
    name = "diff",
    about = "Show what apply would change for a keys file.",
    after_help = "Example: etcdctl diff keys.yaml\n\n\
                  Exits with 0 if the cluster equals the file, and with 6 if it differs. etcdctl apply --help describes the file."
)]
struct DiffFlags {
    #[command(flatten)]
    input: KeysFileFlags,
    #[arg(
        long,
        help = "Also show how the files of this host's hooks would change."
    )]
    render: bool,
    #[arg(
        long,
        value_name = "DIRECTORY",
        value_hint = ValueHint::DirPath,
        default_value = find_hook_directory().into_os_string(),
        requires = "render",
        help = "Directory of the hooks for --render."
    )]
    hooks_dir: PathBuf,
}

pub(crate) fn command() -> Command {
    DiffFlags::command()
}

/// Runs `etcdctl diff`, which prints how the cluster's keys differ from those in a keys file.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let flags: DiffFlags = args::parse(matches)?;
    let mut keys = flags.input.load(global)?;
    let global = GlobalOptions {
        hides_values: keys.hides_values(),
        ..global.clone()
    };

    let mut report = ChangeReport::new(global.output);
    let outcome = session::run_v3(&global, async |session| {
        let plan = check_change(session, &mut keys, &mut report).await?.plan;
        let session = &session.with_secrecy(plan.is_secret);
        keys.check_commit(session, &plan, OlderCheckout::Note)
            .await?;

        if flags.render {
            let shows_values = !session.hides_values();
            let text = render_changes(
                session,
                &flags.hooks_dir,
                keys.wanted.api,
                &list_new_values(&plan),
                shows_values,
            )
            .await?;
            report.add("rendered", &text, text.as_str().into())?;
        }

        if plan.keys.is_empty() {
            Ok(())
        } else {
            Err(Exit::different())
        }
    });
    report.finish(outcome)
}
