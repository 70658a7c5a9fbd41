//! Names the paths of a site's service that other programs have changed.

use std::collections::BTreeMap;

use oxetcd_base::util::plural::join_names;

use super::facts::{Contact, ServiceFacts};
use super::view::Finding;
use crate::report::{Drift, Level, format_time};

pub(super) fn explain_drift(service: &ServiceFacts) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut left_by_turns = BTreeMap::<&str, Vec<&str>>::new();

    for (name, host) in &service.hosts {
        let (Some(hook), Contact::Reporting) = (&host.hook, host.contact) else {
            continue;
        };

        for drift in &hook.drift {
            let lacks_turn = drift.awaits_restart || drift.has_foreign_restart;
            let is_settled = drift.is_restored && !lacks_turn && !host.instances.is_empty();
            if drift.is_from_turn {
                left_by_turns.entry(&drift.path).or_default().push(name);
            } else if !is_settled || drift.has_caused_restart {
                findings.push(explain_edit(service, name, drift));
            }
        }
    }

    for (path, hosts) in left_by_turns {
        findings.push(explain_difference(path, hosts));
    }
    findings
}

fn explain_edit(service: &ServiceFacts, host: &str, drift: &Drift) -> Finding {
    let result = if drift.awaits_restart {
        "restored without a restart"
    } else if drift.has_foreign_restart {
        "restored before the service restarted"
    } else if drift.has_caused_restart {
        "restored with a restart of the service"
    } else if drift.is_restored {
        "restored"
    } else {
        "is not restored"
    };
    let mut text = format!(
        "{} on {host} was changed by another program at {}, and {result}",
        drift.path,
        format_time(drift.time)
    );
    if let Some(copy) = &drift.copy {
        text += &format!("; the edit is saved as {copy}");
    }

    let finding = Finding::new(Level::Warning, text);
    if !drift.awaits_restart {
        return finding;
    }
    finding.advise_restart("if the service has read the edit", service)
}

fn explain_difference(path: &str, hosts: Vec<&str>) -> Finding {
    let text = format!(
        "{path} differed from the rendered version at the end of the turn on {}; look for a command or a daemon \
         that changes it, or a mount that hides it, and set `drift: report` if an edit is intended",
        join_names(hosts)
    );
    Finding::caveat(text)
}
