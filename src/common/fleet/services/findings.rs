//! Names the cause of each fault of a service, and the commands that help.

use std::collections::BTreeMap;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::util::plural::{counted, join_names};

use super::drift::explain_drift;
use super::facts::{Condition, Contact, HookState, HostFacts, InstanceFacts, ServiceFacts};
use super::primary::explain_missing_primary;
use super::view::{Advice, Finding};
use crate::report::Level;
use crate::report::phrases::tells_of_foreign_file;
use crate::report::view::format_age;
use crate::rollout::advice::{
    format_command, format_host_command, format_resume, format_undo, format_unpause, format_wait,
    quote,
};
use crate::rollout::presence::AnnouncerState;
use crate::rollout::{HookStage, ListedBlocker, ListedHalt, ListedRollout};

/// The time after a change, in seconds, within which the failure of an instance makes the change a suspect.
const LATE_FAULT_SECONDS_MAX: u64 = 3600;

/// The order among findings of one level. A cause comes before the waits that it leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Halt,
    Balancer,
    Host,
    Wait,
    Drift,
    Change,
    Setting,
}

pub(super) fn list_findings(service: &ServiceFacts) -> Vec<(Topic, Finding)> {
    let mut findings = Vec::new();

    for rollout in &service.rollouts {
        if let Some(halt) = &rollout.halt {
            findings.push((Topic::Halt, explain_halt(service, rollout, halt)));
        }
        if rollout.paused_at.is_some() {
            let finding = Finding::new(Level::Warning, "changes are paused".to_owned());
            findings.push((
                Topic::Wait,
                finding.advise("to go on", format_unpause(&rollout.group)),
            ));
        }
    }

    for (name, host) in &service.hosts {
        let is_stuck_balancer = host
            .hook
            .as_ref()
            .is_some_and(|hook| hook.is_stuck_balancer);
        let topic = if is_stuck_balancer {
            Topic::Balancer
        } else {
            Topic::Host
        };
        let own = explain_host(service, name, host);
        findings.extend(own.into_iter().map(|finding| (topic, finding)));
    }
    let of_drift = explain_drift(service).into_iter();
    findings.extend(of_drift.map(|finding| (Topic::Drift, finding)));
    for (name, blocker) in list_stuck_waits(service) {
        findings.push((Topic::Wait, explain_wait(name, blocker)));
    }

    findings.extend(explain_redirects(service).map(|finding| (Topic::Setting, finding)));
    findings.extend(explain_missing_primary(service).map(|finding| (Topic::Setting, finding)));

    // A halt already names its change.
    if !service.is_halted() {
        let of_change = [explain_late_fault(service), explain_exceptions(service)];
        let of_change = of_change.into_iter().flatten();
        findings.extend(of_change.map(|finding| (Topic::Change, finding)));
    }

    // Beside a present fault, an old failure would be mistaken for its cause.
    if findings
        .iter()
        .all(|(_, finding)| finding.level != Level::Problem)
    {
        for rollout in &service.rollouts {
            findings.extend(explain_undo(service, rollout).map(|finding| (Topic::Change, finding)));
        }
    }
    findings.extend(explain_progress(service).map(|finding| (Topic::Change, finding)));
    findings
}

/// Lists the first host for each kind of wait that will not end by itself.
pub(super) fn list_stuck_waits(service: &ServiceFacts) -> Vec<(&str, &ListedBlocker)> {
    let mut waits: Vec<(&str, &ListedBlocker)> = Vec::new();
    for host in service.rollouts.iter().flat_map(|rollout| &rollout.hosts) {
        if let Some(blocker) = &host.blocker
            && blocker.is_stuck
            && !host.is_drained
            && waits.iter().all(|(_, known)| known.kind != blocker.kind)
        {
            waits.push((host.name.as_str(), blocker));
        }
    }
    waits
}

fn explain_halt(service: &ServiceFacts, rollout: &ListedRollout, halt: &ListedHalt) -> Finding {
    let suspect = halt
        .find_latest_suspect()
        .and_then(|id| service.find_change(id));
    let subject = suspect.map_or_else(
        || "the rollout".to_owned(),
        |change| change.version.describe(),
    );
    let text = format!(
        "{subject} is halted, because it failed on {}: {}",
        halt.host, halt.reason
    );
    let mut finding = Finding::new(Level::Problem, text);
    finding.output.clone_from(&halt.output);

    if let Some(change) = suspect
        && !halt.is_undo_futile
    {
        finding = finding.advise(
            "to take the change back",
            format_undo(change.version.change),
        );
    } else if halt.is_undo_futile && service.site.is_some() {
        finding = finding.advise(
            "to apply a version of the site that works",
            Advice::APPLY.to_owned(),
        );
    } else if let Some((purpose, command)) = halt.advise_last_good() {
        finding = finding.advise(&purpose, command);
    }

    let purpose = match halt.retry_at {
        Some(_) => "to try again at once, because earlier failures delay the next try",
        None => "to try the same values again after a repair",
    };
    finding
        .advise_details(&halt.host)
        .advise(purpose, format_resume(&rollout.group))
}

/// Explains why the last change is an undo, if a failure led to it.
fn explain_undo(service: &ServiceFacts, rollout: &ListedRollout) -> Option<Finding> {
    let undone = service.find_change(service.changes.first()?.undoes?)?;
    let halt = rollout
        .ended_halt
        .as_ref()
        .filter(|halt| halt.index > undone.since)?;

    let text = format!(
        "{} was undone after it failed on {}: {}",
        undone.version.describe(),
        halt.host,
        halt.reason
    );
    let mut finding = Finding::new(Level::Warning, text);
    finding.output.clone_from(&halt.output);
    Some(finding.advise_details(&halt.host))
}

/// Names the last change if instances that it has altered have failed soon after it, and says how to take it back.
fn explain_late_fault(service: &ServiceFacts) -> Option<Finding> {
    let change = service.changes.first()?;
    let last = &service.last_change;
    // The state before an undo has failed too, and a new service has no earlier state.
    if change.undoes.is_some() || last.has_added_service {
        return None;
    }

    let mut delays = BTreeMap::new();
    for (name, host) in &service.hosts {
        let hook = host.hook.as_ref();
        let has_change = hook.is_some_and(|hook| hook.applied > change.since);
        let altered_at = hook.and_then(|hook| hook.altered_at);
        let is_unaltered = altered_at.is_some_and(|index| index <= change.since);
        if !has_change || is_unaltered || last.except_on.contains(name) {
            continue;
        }

        for instance in &host.instances {
            if host.rate_instance(instance) == Condition::Down
                && let Some(failed) = instance.failing_since
                && (last.time..=last.time + LATE_FAULT_SECONDS_MAX).contains(&failed)
            {
                delays.insert(name.as_str(), failed - last.time);
            }
        }
    }

    let text = format!(
        "{} may be the cause: {} after it, the service failed on {}",
        change.version.describe(),
        format_age(*delays.values().min()?),
        join_names(delays.keys().copied())
    );
    let finding = Finding::new(Level::Problem, text);

    Some(if last.can_undo {
        let command = format_undo(change.version.change);
        finding.advise("to take the change back", command)
    } else if service.site.is_some() {
        let purpose = "to go back, restore the service's earlier version, and run";
        finding.advise(purpose, Advice::APPLY.to_owned())
    } else {
        finding
    })
}

/// Names the hosts that the last change has left out, for as long as they stay faulty.
fn explain_exceptions(service: &ServiceFacts) -> Option<Finding> {
    let change = service.changes.first()?;
    let is_faulty = |name: &&String| {
        let condition = service.hosts.get(*name).map(HostFacts::rate);
        matches!(condition, Some(Condition::Failed | Condition::Down))
    };
    let faulty = Vec::from_iter(service.last_change.except_on.iter().filter(is_faulty));
    if faulty.is_empty() {
        return None;
    }

    let text = format!(
        "{} is in force except on {}",
        change.version.describe(),
        join_names(faulty.into_iter().map(String::as_str))
    );
    Some(Finding::new(Level::Warning, text))
}

fn explain_host(service: &ServiceFacts, name: &str, host: &HostFacts) -> Vec<Finding> {
    if host.find_absence().is_some() {
        return vec![explain_absence(name, host)];
    }

    let mut findings = Vec::new();
    if let Some((hook, condition)) = host.hook.as_ref().zip(host.rate_hook()) {
        findings.extend(explain_hook(service, name, hook, condition));
    }
    for instance in &host.instances {
        findings.extend(explain_instance(
            service,
            name,
            instance,
            host.rate_instance(instance),
        ));
    }
    findings
}

fn explain_absence(name: &str, host: &HostFacts) -> Finding {
    let silence = match host.contact {
        Contact::Reporting => None,
        Contact::Silent { seconds } => Some(format!("has been silent for {}", format_age(seconds))),
        Contact::Unheard => Some("has not reported".to_owned()),
    };
    let addition = silence
        .as_ref()
        .map(|text| format!(", and {text}"))
        .unwrap_or_default();

    if host.is_drained {
        return Finding::new(Level::Warning, format!("{name} is drained{addition}"))
            .advise("to bring it back", format_host_command("resume", name));
    }
    if host.is_rebooting {
        return Finding::new(Level::Warning, format!("{name} is rebooting{addition}"));
    }

    let text = format!(
        "{name} {}: the host, its etcd or its network is down",
        silence.unwrap_or_default()
    );
    Finding::new(Level::Problem, text)
        .advise(
            &format!("to find the cause, on {name}"),
            "systemctl status etcd".to_owned(),
        )
        .advise(
            "if it is gone for good, and in no site file any more",
            format_host_command("forget", name),
        )
}

fn explain_hook(
    service: &ServiceFacts,
    name: &str,
    hook: &HookState,
    condition: Condition,
) -> Option<Finding> {
    if let Some(balancer) = &hook.awaited_balancer
        && !hook.is_stuck_balancer
    {
        let text =
            format!("{name} cannot take its turn until the balancer on {balancer} is repaired");
        return Some(Finding::new(Level::Problem, text).advise_details(balancer));
    }

    let mut halts = service
        .rollouts
        .iter()
        .filter_map(|rollout| rollout.halt.as_ref());
    let has_caused_halt = halts.any(|halt| halt.host == name);

    let (level, state) = if condition == Condition::Stuck {
        (
            Level::Problem,
            "keeps an old list of backends until it is repaired",
        )
    } else if condition == Condition::Failed && hook.stage == HookStage::Unable {
        (Level::Problem, "cannot apply changes")
    } else if condition == Condition::Failed && !has_caused_halt {
        (Level::Problem, "has failed")
    } else if hook.stage == HookStage::Changing && hook.reason.is_some() {
        (Level::Problem, "cannot finish its turn")
    } else if condition == Condition::Unconfirmed {
        (
            Level::Warning,
            "does not report which change it has applied",
        )
    } else {
        return None;
    };

    let text = match &hook.reason {
        Some(reason) => format!("{name} {state}: {reason}"),
        None => format!("{name} {state}"),
    };
    let mut finding = Finding::new(level, text);
    finding.output.clone_from(&hook.output);
    finding = finding.advise_details(name);
    if hook.output.is_none() {
        finding = finding.advise_log(name, "etcd-hooks");
    }

    for rollout in &service.rollouts {
        if rollout
            .hosts
            .iter()
            .any(|host| host.name == name && host.set_aside.is_some())
        {
            finding = finding.advise("to try again after a repair", format_resume(&rollout.group));
        }
    }
    Some(finding)
}

fn explain_instance(
    service: &ServiceFacts,
    name: &str,
    instance: &InstanceFacts,
    condition: Condition,
) -> Option<Finding> {
    let of_unit = instance
        .failed_unit
        .as_ref()
        .map(|unit| format!("{unit} is not active"));
    let cause = match instance.announcer {
        Some(AnnouncerState::Announced | AnnouncerState::Settling) if instance.is_recovering => {
            "systemd has just restarted it after a crash, and it has yet to stay up"
        }
        _ if !instance.detail.is_empty() => instance.detail.as_str(),
        None => "the host reports no announcer for it",
        Some(AnnouncerState::Stopped | AnnouncerState::ShutDown) => "it was stopped",
        Some(AnnouncerState::Down) => of_unit
            .as_deref()
            .unwrap_or("it has ended, or fails its health check"),
        Some(AnnouncerState::Suspect) => "its last health check failed",
        Some(AnnouncerState::Disconnected) => "its announcer is out of contact",
        Some(AnnouncerState::Announced | AnnouncerState::Settling | AnnouncerState::Withdrawn) => {
            "its key is missing"
        }
    };

    let (level, state) = if condition == Condition::Down {
        (Level::Problem, "is down")
    } else if condition == Condition::Unconfirmed {
        (Level::Warning, "may be down")
    } else if condition == Condition::Spare && service.count_healthy() == 0 {
        (Level::Warning, "is not announced")
    } else {
        return None;
    };

    let finding = Finding::new(level, format!("the instance on {name} {state}: {cause}"));
    let finding = match instance.failed_unit.as_ref().or(instance.unit.as_ref()) {
        Some(unit) => finding.advise_log(name, unit),
        None => finding.advise_details(name),
    };

    if condition != Condition::Down {
        return Some(finding);
    }
    Some(finding.advise_restart("to restart the service, one host at a time", service))
}

/// Warns of the instances whose health check passes with only a redirect.
fn explain_redirects(service: &ServiceFacts) -> impl Iterator<Item = Finding> {
    let mut hosts = BTreeMap::<_, Vec<&str>>::new();
    for (name, host) in &service.hosts {
        for instance in &host.instances {
            if let Some(redirect) = &instance.redirect
                && host.rate_instance(instance) == Condition::Healthy
            {
                hosts.entry(redirect).or_default().push(name);
            }
        }
    }

    hosts
        .into_iter()
        .map(|(redirect, names)| Finding::caveat(redirect.explain(&join_names(names))))
}

fn explain_wait(name: &str, blocker: &ListedBlocker) -> Finding {
    let text = format!("{name} cannot take its turn: {}", blocker.reason);
    let finding = Finding::new(Level::Problem, text);
    let purpose = match &blocker.consequence {
        Some(consequence) => format!("to go on anyway, which {consequence}"),
        None => "to go on".to_owned(),
    };

    match &blocker.command {
        Some(command) => finding.advise(&purpose, command.clone()),
        None => finding,
    }
}

/// Describes the change that hosts are applying or waiting for.
fn explain_progress(service: &ServiceFacts) -> Option<Finding> {
    let mut pending: Vec<(&String, &HookState)> = Vec::new();
    let mut postponed: usize = 0;
    for (name, host) in &service.hosts {
        if let Some(hook) = &host.hook
            && host.find_absence().is_none()
        {
            if hook.stage.is_pending() {
                pending.push((name, hook));
            } else if hook.awaited_balancer.is_some() {
                postponed += 1;
            }
        }
    }
    if pending.is_empty() || service.is_halted() {
        return None;
    }

    // A restart, a repair or an unrecorded write takes turns too.
    let subject = match service.changes.first() {
        Some(change) if pending.iter().any(|(_, hook)| hook.applied <= change.since) => {
            change.version.describe()
        }
        Some(_) | None => "a rollout".to_owned(),
    };
    let mut text = format!(
        "{subject} is in progress, with {} to go",
        counted(pending.len() + postponed, "host", "hosts")
    );
    if let Some((name, reason)) = pending
        .iter()
        .filter(|(_, hook)| hook.stage != HookStage::Changing)
        .find_map(|(name, hook)| Some((name, hook.reason.as_ref()?)))
    {
        text += &format!("; {name}: {reason}");
    }

    let finding = Finding::new(Level::Ok, text);
    Some(match service.rollouts.as_slice() {
        [rollout] => finding.advise("to follow it", format_wait(&rollout.group)),
        _ => finding,
    })
}

impl Finding {
    pub fn new(level: Level, text: String) -> Self {
        Self {
            services: Vec::new(),
            level,
            text,
            output: None,
            advice: Vec::new(),
            is_caveat: false,
        }
    }

    pub(super) fn caveat(text: String) -> Self {
        Self {
            is_caveat: true,
            ..Self::new(Level::Warning, text)
        }
    }

    fn advise(mut self, purpose: &str, command: String) -> Self {
        self.advice.push(Advice {
            purpose: purpose.to_owned(),
            command,
        });
        self
    }

    pub(super) fn advise_restart(self, purpose: &str, service: &ServiceFacts) -> Self {
        // Only a site's command is known to start its service, and a halted rollout refuses a restart.
        let (Some(site), false) = (&service.site, service.is_halted()) else {
            return self;
        };

        let key = layout::service_prefix(site, &service.name);
        let mut operands = vec![service.name.as_str()];
        if service.is_ambiguous {
            operands.push(&key);
        }
        self.advise(purpose, format_command("restart", &operands, &[]))
    }

    fn advise_details(mut self, host: &str) -> Self {
        if tells_of_foreign_file(&self.text) {
            // The output only repeats the reason.
            self.output = None;
            let command = format_command("site diff", &[host], &[]);
            return self.advise("to see the difference, as an administrator", command);
        }

        self.advise(
            "for details, as an administrator",
            format_host_command("show", host),
        )
    }

    fn advise_log(self, host: &str, unit: &str) -> Self {
        let command = format!("journalctl -n 50 -u {}", quote(unit));
        self.advise(&format!("to read the log, on {host}"), command)
    }
}
