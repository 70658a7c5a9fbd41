//! `etcdctl restart` for a state hook that takes no turns: all its hosts run the command at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;

use oxetcd_base::util::plural::join_names;
use oxetcd_client::random_key;
use oxetcd_fleet::report::digest;
use oxetcd_fleet::report::restarts::{RestartQuery, RestartState};
use oxetcd_fleet::rollout::Group;

use super::operator::explain_refusal;
use crate::Exit;
use crate::frame::session::Session;
use crate::wait::deadline::WaitDeadline;
use crate::wait::explain::to_line;
use crate::wait::failures::read_failures;
use crate::wait::selection::RolloutSelection;

/// The number of failed hosts whose output is shown.
const DETAILED_MAX: usize = 3;

/// The state of each host, by its name.
type Results = BTreeMap<String, RestartState>;

/// Finds the hooks without turns that have the name `hook`, and that `selection` does not rule out.
pub(super) async fn find_groups(
    session: &Session,
    hook: &str,
    selection: &RolloutSelection,
) -> Result<BTreeSet<Group>, Exit> {
    let query = RestartQuery::Find(hook.to_owned());
    let found = session.client.restart_plainly(&query).await?;

    let mut groups = BTreeSet::from_iter(found.into_iter().map(|result| result.group));
    if let RolloutSelection::Named { key, api, .. } = selection {
        groups.retain(|group| {
            let has_key = key.is_none() || selection.to_key(group.api).as_ref() == Some(&group.key);
            has_key && api.is_none_or(|api| api == group.api)
        });
    }
    Ok(groups)
}

/// Restarts the hook on all its hosts, and prints their results.
pub(super) async fn run(
    session: &Session,
    group: &Group,
    limit: Option<Duration>,
) -> Result<(), Exit> {
    let results = order_and_wait(session, group, WaitDeadline::new(limit)).await?;

    let names = |is_restarted: bool| {
        let hosts = results.iter();
        let matching =
            hosts.filter(|(_, state)| (**state == RestartState::Restarted) == is_restarted);
        Vec::from_iter(matching.map(|(host, _)| host.as_str()))
    };
    let (restarted, missing) = (names(true), names(false));
    let is_complete = missing.is_empty() && !restarted.is_empty();

    let text = format_hosts(session, group, &results).await;
    let json = json!({ "complete": is_complete, "restarted": restarted, "pending": missing, "hosts": results });
    let printed = session.output.print_report(&text, &json);

    // Prefer the failure to an error of printing, because a broken pipe would give status 0.
    if !is_complete {
        let hosts = to_line(&join_names(missing));
        return Err(Exit::incomplete(format!("not restarted: {hosts}")));
    }
    printed
}

async fn order_and_wait(
    session: &Session,
    group: &Group,
    mut deadline: WaitDeadline,
) -> Result<Results, Exit> {
    let key = random_key().ok_or_else(|| Exit::usage("the system provides no random numbers"))?;
    let order = RestartQuery::Order {
        group: group.clone(),
        id: digest(key.as_bytes()),
    };

    loop {
        let send = || session.client.restart_plainly(&order);
        let response = deadline.retry(session, send).await;
        let response = response.map_err(|error| explain_refusal(error, group))?;
        let results = Results::from_iter(response.into_iter().map(|hook| (hook.host, hook.state)));

        // A running command has a timeout of its own, which may exceed the default deadline.
        if results
            .values()
            .any(|state| *state == RestartState::Running)
        {
            deadline.note_progress();
        }
        if !results.values().any(RestartState::is_pending) || deadline.remaining().is_zero() {
            return Ok(results);
        }
    }
}

async fn format_hosts(session: &Session, group: &Group, results: &Results) -> String {
    let mut lines = Vec::new();
    let mut detailed = 0;

    for (host, state) in results {
        lines.push(match state {
            RestartState::Restarted => format!("{host}: restarted"),
            RestartState::Waiting => format!("{host}: not begun in time"),
            RestartState::Running => format!("{host}: still running"),
            RestartState::Failed(cause) => format!("{host}: failed ({cause})"),
            RestartState::Unable(reason) => format!("{host}: not restarted ({reason})"),
        });

        if matches!(state, RestartState::Failed(_)) && detailed < DETAILED_MAX {
            detailed += 1;
            let failures = read_failures(session, host).await.unwrap_or_default();
            let own = failures
                .into_iter()
                .find(|failure| failure.hook == group.hook);
            let output = own.and_then(|failure| failure.output).unwrap_or_default();
            lines.extend(output.lines().map(|line| format!("  | {line}")));
        }
    }
    lines.iter().map(|line| to_line(line) + "\n").collect()
}
