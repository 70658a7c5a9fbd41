//! `etcdctl rollout`: shows, pauses, resumes and waits for the changes that hosts apply in turns.

mod operator;
mod plain_restart;
pub(crate) mod restart;
mod wait;

use clap::{Arg, ArgMatches, Command};

use oxetcd_base::api::Api;
use oxetcd_client::RecordError;
use oxetcd_fleet::rollout::Overview;

use crate::frame::{args, global, session};
use crate::wait::selection::RolloutSelection;
use crate::wait::status;
use crate::{Exit, GlobalOptions};

pub(crate) fn command() -> Command {
    let verb = |name, about, help| {
        Command::new(name).about(about).after_help(help).args([
            args::option(
                "api",
                "API",
                "Only rollouts in this keyspace (default: both).",
            )
            .value_parser(Api::NAMES),
            args::option(
                "hook",
                "NAME",
                "Only the rollout of this hook (default: all).",
            ),
        ])
    };
    let key = || args::key("Service of a site as [SITE.]SERVICE, or the key of a hook.");
    let host = || args::required("host", "HOST", "Name of the host.");

    Command::new("rollout")
        .about("Show, wait for, pause or resume the changes that hosts apply in turns.")
        .subcommand_required(true)
        .after_help("Example: etcdctl rollout status")
        .subcommands([
            verb(
                "status",
                "Show the hosts of each rollout, their turns, and what halts or delays it.",
                "Example: etcdctl rollout status /config/app",
            )
            .arg(key()),
            verb(
                "wait",
                "Wait until every host that is not drained or silent has applied the present keys and hook file.",
                "Example: etcdctl rollout wait /config/app --timeout 10m\n\
                 Name a hook that takes no turns by its first key. Its hosts get 5 s to load an edited file.\n\
                 Exits with 5, and names the hosts that lack the change, if it is halted, a host stays faulty or the time is over.",
            )
            .args([key().required(true), timeout_option()]),
            verb(
                "pause",
                "Let running turns finish, and grant no more except for an undo or a rollback.",
                "Example: etcdctl rollout pause web\n\
                 Needs write permission for the hook's first key. Hooks without rollout go on.",
            )
            .arg(key().required(true)),
            verb(
                "unpause",
                "End a pause. A halt stays until an undo, another change of the keys, or resume.",
                "Example: etcdctl rollout unpause web",
            )
            .arg(key().required(true)),
            verb(
                "resume",
                "Try a halted change again, beginning with the host that rolled back. Hosts that are set aside try again too.",
                "Example: etcdctl rollout resume web\n\n\
                 It tries the same values, so use it after you have repaired a host. etcdctl undo takes a bad change back, \
                 and etcdctl rollout unpause ends a pause.",
            )
            .arg(key().required(true)),
            verb(
                "release",
                "Go on without a silent or retired host: take its turn, and forget its instances that are not announced.",
                "Example: etcdctl rollout release w2\n\
                 The host no longer counts towards at-once. Without a key or an option, no other rollout or reboot waits for it either.\n\
                 A halt stays until resume, or until the keys change.",
            )
            .args([host(), key()]),
            verb(
                "override",
                "Let a waiting host apply one change or reboot, even if that takes a service down.",
                "Example: etcdctl rollout override w1 web\n\
                 etcdctl rollout status shows beforehand what this would take down. It passes a pause, but halts and at-once still apply.\n\
                 Without a key or an option, it covers all waiting hooks of the host, and its reboot. Needs root.",
            )
            .args([host(), key()]),
        ])
}

fn timeout_option() -> Arg {
    args::option(
        "timeout",
        "SECONDS",
        "Longest wait, in seconds or with a unit, as in 10m (default: until no host is in a turn and nothing has progressed for 5m).",
    )
    .value_parser(global::parse_seconds)
}

pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let (verb, matches) = args::subcommand(matches)?;

    // For `rollout wait`, `--timeout` limits the whole wait. Remove it from the session options, so
    // that it does not also apply to each request.
    let mut global = global.clone();
    let limit = if verb == "wait" {
        global.timeout.take()
    } else {
        None
    };

    let resolve = |overview: &Overview| {
        RolloutSelection::read(matches).resolve_service(global.site.as_deref(), overview)
    };

    session::run(&global, async |session| {
        if verb == "wait" {
            return wait::run(session, resolve, limit).await;
        }

        let overview = session.client.fetch_rollouts().await?;
        let selection = resolve(&overview);
        let overview = selection.filter(overview)?;
        let host = || args::text(matches, "host").unwrap_or_default();

        match verb {
            "pause" | "unpause" => operator::set_pause(session, overview, verb == "pause").await,
            "resume" => operator::resume(session, overview).await,
            "release" if selection.is_all() => {
                operator::release_everywhere(session, overview, host()).await
            }
            "release" => operator::release(session, overview, host()).await,
            "override" if selection.is_all() => {
                operator::override_everywhere(session, host()).await
            }
            "override" => operator::override_waits(session, overview, host()).await,
            _ => status::run(session, &overview).await,
        }
    })
}

impl From<RecordError> for Exit {
    fn from(error: RecordError) -> Self {
        if let RecordError::Client(error) = error {
            return error.into();
        }
        Self::refused(error.to_string())
            .unauthorized_if(matches!(error, RecordError::Unauthorized(_)))
    }
}
