//! The hosts as text.

use jiff::Timestamp;

use oxetcd_fleet::report::view::{Check, Host, Presence, format_age};
use oxetcd_fleet::report::{ANNOUNCED, HOLDING, Item, Level, name_state};

use crate::frame::terminal::table::{self, or_dash};

/// The number of items that a cell names; it counts the others.
const NAMED_MAX: usize = 3;

/// The number of characters of a detail in a cell.
const DETAIL_LENGTH_MAX: usize = 48;

/// Formats one line for each host.
pub(super) fn format_hosts(hosts: &[Host]) -> String {
    let row = |host: &Host| {
        let items = &host.items;
        let [hooks, services, locks] = if host.state == Presence::Reporting {
            [
                summarize(&items.hooks, ""),
                summarize(&items.services, ANNOUNCED),
                summarize(&items.locks, HOLDING),
            ]
        } else {
            [
                format!("({})", host.state.name()),
                String::new(),
                String::new(),
            ]
        };
        [
            host.name.clone(),
            host.role.name().to_owned(),
            or_dash(host.address.as_deref()),
            format_seen(host),
            or_dash(host.version.as_deref()),
            hooks,
            services,
            locks,
            list_notes(host).join("; "),
        ]
    };
    let head = [
        "HOST", "ROLE", "ADDRESS", "SEEN", "VERSION", "HOOKS", "SERVICES", "LOCKS", "NOTES",
    ];
    table::aligned(head, &hosts.iter().map(row).collect::<Vec<_>>())
}

/// Names the worst items with their states, except the `usual` one.
fn summarize(items: &[Item], usual: &str) -> String {
    let mut items: Vec<&Item> = items.iter().collect();
    items.sort_by_key(|item| std::cmp::Reverse(item.level));
    let named = items.iter().take(NAMED_MAX).map(|item| {
        if item.state == usual {
            item.name.clone()
        } else if item.level == Level::Problem && !usual.is_empty() && !item.detail.is_empty() {
            format!("{}: {}", item.name, shorten(&item.detail))
        } else {
            format!("{}: {}", item.name, name_state(&item.state))
        }
    });
    let more = items.len().saturating_sub(NAMED_MAX);
    let more = (more > 0).then(|| format!("{more} more"));
    named.chain(more).collect::<Vec<_>>().join(", ")
}

fn shorten(text: &str) -> String {
    match text.char_indices().nth(DETAIL_LENGTH_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// Lists what the other columns do not show.
fn list_notes(host: &Host) -> Vec<String> {
    let hostname = host.hostname.as_ref().filter(|own| **own != host.name);
    let mut notes = Vec::from_iter(hostname.map(|own| format!("on {own}")));
    notes.extend(
        host.drain
            .iter()
            .map(|drain| format!("drained: {}", shorten(&drain.reason))),
    );
    for (check, item) in host.list_items() {
        if check == Check::Backup && item.level != Level::Ok && host.state == Presence::Reporting {
            notes.push(format!("backup {}", item.state));
        } else if check == Check::Rollout && !item.detail.is_empty() {
            notes.push(format!(
                "rollout {}: {} ({})",
                item.name,
                name_state(&item.state),
                shorten(&item.detail)
            ));
        }
    }
    let others = host.problems.iter().filter(|problem| {
        matches!(problem.check, Check::Certificate | Check::Name)
            || problem.check == Check::Report && host.state == Presence::Reporting
    });
    notes.extend(others.map(|problem| problem.text.clone()));
    notes
}

/// Formats all that is known of a host.
pub(super) fn format_host(host: &Host) -> String {
    let expiry = host
        .certificate_expiry
        .and_then(|time| Timestamp::from_second(time).ok());
    let enrolment = host.enrolment.as_ref();
    let mut facts = vec![
        ("Name", Some(host.name.clone())),
        ("Role", Some(host.role.name().to_owned())),
        ("State", Some(host.state.name().to_owned())),
        ("Seen", Some(format_seen(host))),
        ("Host name", host.hostname.clone()),
        ("Address", host.address.clone()),
        ("Version", host.version.clone()),
        (
            "Certificate",
            expiry.map(|time| format!("valid until {time}")),
        ),
        (
            "Enrolment",
            enrolment.map(|own| format!("role {}, token {}", own.role, own.token)),
        ),
        (
            "Drained",
            host.drain.as_ref().map(|drain| drain.reason.clone()),
        ),
    ];
    facts.extend(host.problems.iter().map(|problem| {
        let title = if problem.level == Level::Problem {
            "Problem"
        } else {
            "Warning"
        };
        (title, Some(problem.text.clone()))
    }));
    let lines = facts
        .into_iter()
        .filter_map(|(title, text)| Some(format!("{:13}{}\n", format!("{title}:"), text?)));
    let mut text: String = lines.collect();
    if host.list_items().next().is_some() {
        text.push('\n');
        text += &format_items(host);
    }
    text
}

/// Formats the table of a host's items. Only a host with `hooks-from` has the column of sources.
fn format_items(host: &Host) -> String {
    let rows = host.list_items().map(|(check, item)| {
        let source = match &item.source {
            Some(key) => key,
            None if check == Check::Hook && item.hooks_from.is_none() => "local",
            None => "-",
        };
        [
            check.name().to_owned(),
            item.name.clone(),
            or_dash(item.key.as_deref()),
            source.to_owned(),
            name_state(&item.state).to_owned(),
            item.detail.clone(),
        ]
    });

    if host.items.find_hook_source().is_some() {
        let head = ["KIND", "NAME", "KEY", "SOURCE", "STATE", "DETAIL"];
        return table::aligned(head, &Vec::from_iter(rows));
    }
    let rows = rows.map(|[kind, name, key, _, state, detail]| [kind, name, key, state, detail]);
    table::aligned(
        ["KIND", "NAME", "KEY", "STATE", "DETAIL"],
        &Vec::from_iter(rows),
    )
}

fn format_seen(host: &Host) -> String {
    match host.seen {
        None => "-".to_owned(),
        Some(0) => "now".to_owned(),
        Some(seconds) => format_age(seconds),
    }
}
