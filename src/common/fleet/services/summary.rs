//! Gives each service its state and its applied change, and merges the findings of all services.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::facts::{Condition, HostFacts, ServiceFacts};
use super::findings::{list_findings, list_stuck_waits};
use super::view::{Finding, ListedService, ServiceHost, ServiceView, Version};
use crate::report::Level;
use crate::site_names::{name_keys, name_steps};

pub fn summarize(services: &[ServiceFacts]) -> ServiceView {
    let sites = BTreeSet::from_iter(services.iter().map(|service| &service.site));
    let mut view = ServiceView::default();
    let mut findings = BTreeMap::<_, Finding>::new();

    for service in services {
        let label = match &service.site {
            Some(site) if sites.len() > 1 => format!("{site}.{}", service.name),
            Some(_) | None => service.name.clone(),
        };
        let own = list_findings(service);

        // A host's report can still mention a service that all hosts have retired.
        if service.is_removed && service.hosts.is_empty() && own.is_empty() {
            continue;
        }

        let level = own.iter().map(|(_, finding)| finding.level).max();
        view.services
            .push(list_service(service, level.unwrap_or(Level::Ok)));

        // Equal findings become one, so that a silent host is not repeated for each of its services.
        for (topic, mut finding) in own {
            if let Some(site) = &service.site {
                use_site_names(site, &mut finding);
            }

            let commands =
                Vec::from_iter(finding.advice.iter().map(|advice| advice.command.clone()));
            let content = (finding.text.clone(), finding.output.clone(), commands);
            let merged = findings
                .entry((Reverse(finding.level), topic, content))
                .or_insert(finding);
            if !merged.services.contains(&label) {
                merged.services.push(label.clone());
            }
        }
    }

    view.findings = findings.into_values().collect();
    view
}

fn use_site_names(site: &str, finding: &mut Finding) {
    finding.text = name_keys(site, &name_steps(&finding.text));
    for advice in &mut finding.advice {
        advice.purpose = name_keys(site, &advice.purpose);
    }
}

fn list_service(service: &ServiceFacts, level: Level) -> ListedService {
    let hosts = service.hosts.iter().map(|(name, host)| {
        let (state, level) = describe_condition(host.rate());
        let label = find_label(host).filter(|label| *label != state);
        ServiceHost {
            name: name.clone(),
            state: state.to_owned(),
            label: label.map(String::from),
            level,
            is_primary: host.is_primary(),
        }
    });

    ListedService {
        name: service.name.clone(),
        site: service.site.clone(),
        state: name_state(service).to_owned(),
        level,
        healthy: service.count_healthy(),
        expected: service.count_expected(),
        applied: find_applied(service),
        hosts: hosts.collect(),
    }
}

fn name_state(service: &ServiceFacts) -> &'static str {
    let conditions = BTreeSet::from_iter(service.hosts.values().map(HostFacts::rate));
    let has = |condition: Condition| conditions.contains(&condition);
    let is_serving = service
        .hosts
        .values()
        .any(|host| host.count(Condition::Healthy) > 0);
    let is_in_doubt = has(Condition::Silent) || has(Condition::Unconfirmed);

    if has(Condition::Down) && !is_serving && !is_in_doubt {
        return "down";
    }
    if service.is_halted() {
        return "halted";
    }
    if has(Condition::Stuck) || !list_stuck_waits(service).is_empty() {
        return "stuck";
    }

    let is_paused = service
        .rollouts
        .iter()
        .any(|rollout| rollout.paused_at.is_some());
    match conditions.last() {
        None => "no hosts",
        _ if is_in_doubt && !is_serving && !has(Condition::Applied) => "unknown",
        Some(worst) if *worst >= Condition::Rebooting => "degraded",
        _ if is_paused => "paused",
        Some(worst) if *worst >= Condition::Waiting => "changing",
        Some(worst) => describe_condition(*worst).0,
    }
}

/// Returns the word that a rollout has for the host, if the host lacks a change.
fn find_label(host: &HostFacts) -> Option<&'static str> {
    let hook = host.hook.as_ref()?;
    let condition = host.rate();

    let lacks_change = matches!(condition, Condition::Failed | Condition::Waiting);
    (lacks_change && host.rate_hook() == Some(condition)).then(|| hook.stage.name(hook.phase))
}

fn describe_condition(condition: Condition) -> (&'static str, Level) {
    match condition {
        Condition::Spare => ("not announced", Level::Warning),
        Condition::Applied => ("applied", Level::Ok),
        Condition::Healthy => ("healthy", Level::Ok),
        Condition::Waiting => ("waiting", Level::Ok),
        Condition::Changing => ("changing", Level::Ok),
        Condition::Leaving => ("leaving", Level::Ok),
        Condition::Rebooting => ("rebooting", Level::Warning),
        Condition::Drained => ("drained", Level::Warning),
        Condition::Unconfirmed => (ServiceHost::UNCONFIRMED, Level::Warning),
        Condition::Failed => ("failed", Level::Problem),
        Condition::Stuck => ("stuck", Level::Problem),
        Condition::Down => (ServiceHost::DOWN, Level::Problem),
        Condition::Silent => ("silent", Level::Problem),
    }
}

/// Returns the last change that all present hosts have applied, and have not undone since.
fn find_applied(service: &ServiceFacts) -> Option<Version> {
    let present = service
        .hosts
        .values()
        .filter(|host| host.find_absence().is_none() && !host.is_leaving);
    let indexes = present
        .filter_map(|host| host.hook.as_ref())
        .map(|hook| hook.applied);
    let reached = indexes.filter(|index| *index > 0).min()?;

    let mut undone = BTreeSet::new();
    for change in &service.changes {
        if change.since >= reached || undone.contains(&change.version.change) {
            continue;
        }
        let Some(earlier) = change.undoes else {
            return Some(change.version.clone());
        };
        undone.insert(earlier);
    }
    None
}
