//! `etcdctl rollout pause`, `unpause`, `resume`, `release` and `override`: the commands that steer a rollout.

use oxetcd_client::RecordError;
use oxetcd_fleet::rollout::advice::{format_resume, format_undo, format_unpause};
use oxetcd_fleet::rollout::{Group, ListedRollout, OperatorCommand, Overview, Phase};

use crate::Exit;
use crate::frame::session::{Session, print_done};
use crate::wait::explain::{describe, to_line};

pub(super) async fn set_pause(
    session: &Session,
    overview: Overview,
    is_paused: bool,
) -> Result<(), Exit> {
    let mut lines = Vec::new();
    for rollout in &overview.rollouts {
        let group = &rollout.group;
        if let Err(error) = session.client.set_pause(group, is_paused).await {
            let mut exit = explain_refusal(error, group);

            // List the rollouts that were already updated. The command can partly succeed, because
            // the caller may have permission for only some rollouts.
            exit.message
                .extend(lines.iter().map(|line| format!("\n{line}")));
            return Err(exit);
        }

        let state = if is_paused {
            "paused"
        } else if rollout.paused_at.is_some() {
            "unpaused"
        } else {
            "is not paused"
        };
        let mut line = format!("Rollout of {} {state}", describe(group));
        if !is_paused && let Some(halt) = &rollout.halt {
            let advice = match halt.find_change_to_undo() {
                Some(id) => format!("to take change {id} back: {}", format_undo(id)),
                None => format!("to try again: {}", format_resume(group)),
            };
            line += &format!("; it is still halted; {advice}");
        }
        lines.push(line);
    }

    print_done(session, &lines.join("\n"))
}

/// Resumes each halted rollout in `overview`. Also allows a retry on the hosts that a rollout has
/// skipped after they failed.
pub(crate) async fn resume(session: &Session, overview: Overview) -> Result<(), Exit> {
    let mut lines = Vec::new();

    for rollout in overview.rollouts {
        let state = rollout.halt.map_or("is not halted", |_| "resumed");
        let mut line = format!("Rollout of {} {state}", describe(&rollout.group));

        let set_aside = rollout.hosts.iter().filter(|host| host.set_aside.is_some());
        let names = Vec::from_iter(set_aside.map(|host| to_line(&host.name)));
        if !names.is_empty() {
            line += &format!("; {} may try again", names.join(", "));
        }
        if rollout.paused_at.is_some() {
            line += &format!(
                "; it is still paused; to continue: {}",
                format_unpause(&rollout.group)
            );
        }
        lines.push(line);

        let command = OperatorCommand {
            group: rollout.group,
            host: None,
            seen: Some(overview.revision),
        };
        session.client.send_operator_command(&command).await?;
    }

    print_done(session, &lines.join("\n"))
}

/// Revokes the turn of host `name` in each rollout in `overview`, so that other hosts can proceed.
pub(crate) async fn release(session: &Session, overview: Overview, name: &str) -> Result<(), Exit> {
    let mut lines = Vec::new();

    for ListedRollout { group, hosts, .. } in overview.rollouts {
        let Some(host) = hosts.iter().find(|host| host.name == name) else {
            continue;
        };

        let state = if host.has_turn || host.phase == Phase::RolledBack {
            "released"
        } else {
            "has no turn"
        };
        let rollout = describe(&group);
        lines.push(format!("Host {name} {state} in the rollout of {rollout}"));

        let command = OperatorCommand {
            group,
            host: Some(name.to_owned()),
            seen: Some(overview.revision),
        };
        session.client.send_operator_command(&command).await?;
    }

    if lines.is_empty() {
        return Err(refuse_host(name));
    }
    print_done(session, &lines.join("\n"))
}

/// Tells all rollouts and reboots to continue without host `name`. If the cluster forgets any of
/// the host's service instances as a result, prints their keys.
pub(super) async fn release_everywhere(
    session: &Session,
    overview: Overview,
    name: &str,
) -> Result<(), Exit> {
    let remembered = list_instance_keys(&overview, name);

    if !session.client.release_host(name).await? {
        let mut hosts = overview.rollouts.iter().flat_map(|rollout| &rollout.hosts);
        if remembered.is_empty() && !hosts.any(|host| host.name == name) {
            return Err(refuse_host(name));
        }
        let text = format!("Host {name} has no turn, and holds up no other host");
        return print_done(session, &text);
    }

    let mut text = format!("Host {name} released: no rollout or reboot waits for it");
    // Tell the user which of the host's service instances the cluster has now forgotten. Ignore a
    // failed fetch, because the release itself has succeeded.
    if let Ok(after) = session.client.fetch_rollouts().await {
        let remaining = list_instance_keys(&after, name);
        for key in remembered.iter().filter(|key| !remaining.contains(key)) {
            text += &format!("\nThe cluster has forgotten the instance {}", to_line(key));
        }
    }
    print_done(session, &text)
}

/// Allows host `name` to proceed without waiting for other hosts to be healthy. Affects only the
/// rollouts in `overview`.
pub(super) async fn override_waits(
    session: &Session,
    overview: Overview,
    name: &str,
) -> Result<(), Exit> {
    let mut registered = Vec::new();
    let mut waiting = Vec::new();
    for rollout in &overview.rollouts {
        for host in rollout.hosts.iter().filter(|host| host.name == name) {
            registered.push(&rollout.group);
            if host.waits_for.is_some() || host.phase == Phase::Waiting {
                waiting.push(&rollout.group);
            }
        }
    }

    if registered.is_empty() {
        return Err(refuse_host(name));
    }

    // Send the override even if the host does not appear to be waiting. The cluster has the current
    // state, and gives a reason if it refuses.
    let groups = if waiting.is_empty() {
        registered
    } else {
        waiting
    };

    let mut lines = Vec::new();
    for group in groups {
        lines.push(send_override(session, name, Some(group)).await?);
    }
    print_done(session, &lines.join("\n"))
}

/// Lets host `name` proceed regardless of the health of other hosts. This applies to all of the
/// host's waiting hooks, and to its queued reboot.
pub(super) async fn override_everywhere(session: &Session, name: &str) -> Result<(), Exit> {
    print_done(session, &send_override(session, name, None).await?)
}

/// Lets host `name` proceed without waiting for the health of other hosts. Returns a message that
/// states the consequence, such as a service going down.
async fn send_override(
    session: &Session,
    name: &str,
    group: Option<&Group>,
) -> Result<String, Exit> {
    let response = session.client.override_wait(name, group).await?;

    let place = group
        .map(|group| format!(" in the rollout of {}", describe(group)))
        .unwrap_or_default();
    let line = match response.blocker.and_then(|blocker| blocker.consequence) {
        Some(harm) => format!("Host {name} may go on{place}, which {harm}"),
        None => format!(
            "Host {name} will not wait for the health of other hosts{place}; halts and at-once still apply"
        ),
    };
    Ok(to_line(&line))
}

fn list_instance_keys<'a>(overview: &'a Overview, host: &str) -> Vec<&'a str> {
    overview
        .instances
        .iter()
        .filter(|instance| instance.host == host)
        .map(|instance| instance.key.as_str())
        .collect()
}

fn refuse_host(name: &str) -> Exit {
    Exit::refused(format!(
        "the host {name} is in no such rollout: see etcdctl rollout status"
    ))
}

/// Names the permission that a refused command for the rollout of `group` lacks.
pub(super) fn explain_refusal(error: RecordError, group: &Group) -> Exit {
    let mut exit = Exit::from(error);
    if exit.is_unauthorized {
        let key = to_line(&group.label());
        exit.message += &format!(": this needs write permission for {key}");
    }
    exit
}
