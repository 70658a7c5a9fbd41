//! `etcdctl restart`: runs a state hook's command on its hosts, without a change of files.

use std::time::Duration;

use clap::{ArgMatches, Command};
use serde_json::json;

use oxetcd_base::api::Api;
use oxetcd_client::random_key;
use oxetcd_fleet::rollout::advice::format_resume;
use oxetcd_fleet::rollout::{Group, ListedRollout, Overview, RestartRequest};
use oxetcd_rollout::verdict::ChangeFault;

use super::operator::explain_refusal;
use super::{plain_restart, timeout_option};
use crate::frame::args;
use crate::frame::session::{self, Session};
use crate::frame::site_names::{find_service, name_keys_of};
use crate::wait::deadline::WaitDeadline;
use crate::wait::explain::{describe, to_line};
use crate::wait::follow::AwaitedHooks;
use crate::wait::keys_report::KeysReport;
use crate::wait::observer::await_keys;
use crate::wait::own_hook::refuse_own_hook;
use crate::wait::selection::RolloutSelection;
use crate::wait::steps::{StepDisplay, show_output_option};
use crate::{Exit, GlobalOptions};

pub(crate) fn command() -> Command {
    Command::new("restart")
        .about("Restart a site's service, or run a state hook's command again, on all its hosts.")
        .after_help(
            "Example: etcdctl restart web\n\n\
             Exits with 5, and names the hosts that have not restarted, if one fails, is drained or silent, or the time is over.\n\
             The hosts take turns if they do so for a change. For a hook of your own, it needs write permission for the hook's first key.",
        )
        .args([
            args::required("hook", "SERVICE", "Name of a service of the site, or of a hook."),
            args::key("Key of the hook, if several hooks have that name."),
            args::option("api", "API", "Only a hook in this keyspace (default: both).")
                .value_parser(Api::NAMES),
            timeout_option(),
            show_output_option(),
        ])
}

pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    // `--timeout` limits the whole wait, and not each request.
    let mut global = global.clone();
    let limit = global.timeout.take();

    session::run(&global, async |session| {
        let hook = args::text(matches, "hook").unwrap_or_default();
        refuse_own_hook(session, [&hook.to_owned()])?;

        let selection = RolloutSelection::read(matches);
        let overview = selection.filter(session.client.fetch_rollouts().await?);
        if !overview
            .as_ref()
            .is_ok_and(|found| !found.rollouts.is_empty())
        {
            let groups = plain_restart::find_groups(session, hook, &selection).await?;
            match Vec::from_iter(&groups).as_slice() {
                [] => {}
                [group] => return Box::pin(plain_restart::run(session, group, limit)).await,
                several => return Err(refuse_ambiguity(several.iter().copied())),
            }
        }

        let mut overview = overview?;
        if let Some(site) = &global.site
            && args::text(matches, "key").is_none()
        {
            select_in_site(&mut overview, site);
        }

        if let Some(site) = &global.site
            && overview.rollouts.is_empty()
        {
            return Err(Exit::refused(to_line(&format!(
                "no host of the site {site} runs a service or a hook {hook}: see etcdctl rollout status"
            ))));
        }
        let before = find_only_rollout(&overview, hook)?.clone();

        let restart = async {
            request(session, &before.group).await?;
            let report = Box::pin(wait(session, &before.group, overview, limit)).await?;
            conclude(session, &before, &report).await
        };
        restart.await.map_err(|mut exit: Exit| {
            exit.message = name_keys_of(&before.group, &exit.message);
            exit
        })
    })
}

/// Keeps the service of `site` or, if it has none, the hand-written hooks. Never keeps another site's service.
fn select_in_site(overview: &mut Overview, site: &str) {
    let is_own = |rollout: &ListedRollout| {
        find_service(&rollout.group).is_some_and(|(owner, _)| owner == site)
    };
    if overview.rollouts.iter().any(is_own) {
        overview.rollouts.retain(is_own);
    } else {
        overview
            .rollouts
            .retain(|rollout| find_service(&rollout.group).is_none());
    }
}

fn find_only_rollout<'a>(overview: &'a Overview, hook: &str) -> Result<&'a ListedRollout, Exit> {
    match overview.rollouts.as_slice() {
        [rollout] => Ok(rollout),
        [] => Err(Exit::refused(format!(
            "no host reports a state hook {}, or this user may not read its key: see etcdctl host list",
            to_line(hook)
        ))),
        several => Err(refuse_ambiguity(
            several.iter().map(|rollout| &rollout.group),
        )),
    }
}

fn refuse_ambiguity<'a>(groups: impl Iterator<Item = &'a Group>) -> Exit {
    Exit::refused(format!(
        "several hooks have that name: {}; add the key of one of them, or --api, or --site",
        Vec::from_iter(groups.map(describe)).join(", ")
    ))
}

async fn request(session: &Session, group: &Group) -> Result<(), Exit> {
    let key = random_key().ok_or_else(|| Exit::usage("the system provides no random numbers"))?;
    let restart = RestartRequest {
        group: group.clone(),
        id: format!("{key:.12}"),
    };

    let sent = session.client.restart(&restart).await;
    sent.map_err(|error| explain_refusal(error, group))
}

async fn wait(
    session: &Session,
    group: &Group,
    overview: Overview,
    limit: Option<Duration>,
) -> Result<KeysReport, Exit> {
    let selection = RolloutSelection::Named {
        key: Some(group.key.clone()),
        api: Some(group.api),
        hook: Some(group.hook.clone()),
    };
    let hooks = AwaitedHooks::new(selection);
    let display = StepDisplay {
        session,
        api: group.api,
        prefixes: std::slice::from_ref(&group.key),
    };
    display
        .during(await_keys(
            session,
            &hooks,
            overview,
            WaitDeadline::new(limit),
        ))
        .await
}

/// Prints the hosts that have restarted, and fails unless those are all hosts of `before`, the
/// rollout before the request.
async fn conclude(
    session: &Session,
    before: &ListedRollout,
    report: &KeysReport,
) -> Result<(), Exit> {
    let present = Vec::from_iter(report.keys.list_hosts());
    let mut restarted = Vec::new();
    let mut missing = Vec::new();

    for earlier in &before.hosts {
        // A restore or `host forget` can erase the request, so its absence is no evidence.
        let earlier_id = earlier.restart.as_ref().map(|restart| &restart.id);
        let restart = present
            .iter()
            .find(|(rollout, host)| rollout.group == before.group && host.name == earlier.name)
            .and_then(|(_, host)| host.restart.as_ref());

        if restart.is_some_and(|restart| restart.is_done && Some(&restart.id) != earlier_id) {
            restarted.push(to_line(&earlier.name));
        } else {
            missing.push(to_line(&earlier.name));
        }
    }

    let result = to_result(&before.group, report, &missing);
    let mut json = report.to_json(session).await;
    json["complete"] = json!(result.is_ok());
    json["restarted"] = json!(restarted);
    json["pending"] = json!(missing);

    // Prefer the failure to an error of printing, because a broken pipe would give status 0.
    let lines = Vec::from_iter(restarted.iter().map(|host| format!("{host}: restarted\n")));
    let printed = session.output.print_report(&lines.concat(), &json);
    result?;
    printed
}

fn to_result(group: &Group, report: &KeysReport, missing: &[String]) -> Result<(), Exit> {
    if missing.is_empty() {
        return report.to_result();
    }

    let summary = format!("not restarted: {}", missing.join(", "));
    let Err(mut exit) = report.to_result() else {
        return Err(Exit::incomplete(format!(
            "{summary}; a drained or silent host restarts when it is back: see etcdctl rollout status"
        )));
    };

    exit.message += &if report.verdict == ChangeFault::Halted.into() {
        format!(
            "\n{summary}; repair the failed host, and the restart continues when its retry passes, or after {}",
            format_resume(group)
        )
    } else {
        format!("\n{summary}; the restart continues: see etcdctl rollout status")
    };
    Err(exit)
}
