//! The findings about event hooks in the view of the services. Such a hook is no service, so only its
//! faults appear there.

use std::collections::BTreeMap;

use oxetcd_base::api::Api;
use oxetcd_fleet::report::table::HeardReport;
use oxetcd_fleet::report::{Item, Level};
use oxetcd_fleet::rollout::advice::{format_command, format_host_command};
use oxetcd_fleet::services::view::{Advice, Finding};
use oxetcd_store::Store;

use super::output::to_text;
use super::output_rights::{OutputReader, OutputSource, to_group};
use crate::service::rollouts::rollout_rights::may_read_drains;

/// The number of hosts that a finding names.
const HOSTS_MAX: usize = 8;

/// The fault of one hook on one host, filtered by the caller's permissions.
struct Fault<'r> {
    host: &'r str,
    cause: &'r str,
    output: Option<String>,
}

/// Returns a finding for each event hook that is failing or has skipped changes, with the cause on its first host.
pub(super) fn list_findings<'r>(
    store: &Store,
    reader: OutputReader<'_>,
    hides_v2: bool,
    reports: impl Iterator<Item = &'r HeardReport>,
) -> Vec<Finding> {
    let mut faults = BTreeMap::<(&str, bool), Vec<Fault<'_>>>::new();
    for heard in reports {
        let hooks = heard.report.items.hooks.iter();
        for item in hooks.filter(|item| item.events.is_some()) {
            if let Some(fault) = find_fault(store, reader, hides_v2, &heard.report.name, item) {
                let group = (item.name.as_str(), item.is_failing_hook());
                faults.entry(group).or_default().push(fault);
            }
        }
    }

    let findings = faults.into_iter();
    findings
        .filter_map(|((hook, is_failing), faults)| to_finding(hook, is_failing, &faults))
        .collect()
}

fn find_fault<'r>(
    store: &Store,
    reader: OutputReader<'_>,
    hides_v2: bool,
    host: &'r str,
    item: &'r Item,
) -> Option<Fault<'r>> {
    if !item.is_failing_hook() && !item.has_skipped_changes() {
        return None;
    }

    // Only root may read the hosts' reports. Others learn of a failure as from the list of failures.
    let is_root = may_read_drains(store, reader.caller);
    let mut fault = Fault {
        host,
        cause: &item.detail,
        output: None,
    };
    let Some(failure) = item.failure.as_ref().filter(|_| item.is_failing_hook()) else {
        return is_root.then_some(fault);
    };

    let source = OutputSource {
        group: &to_group(&item.name, failure.api, &failure.keys),
        keys: &failure.keys,
        is_for_readers: failure.output.is_for_readers,
    };
    if !is_root {
        if hides_v2 && failure.api == Api::V2 || !reader.may_see_steps(store, &source) {
            return None;
        }
        fault.cause = &failure.reason;
    }
    if reader.gets_failure(store, &source) {
        fault.output = to_text(store, &source, &failure.output, failure.index);
    }
    Some(fault)
}

fn to_finding(hook: &str, is_failing: bool, faults: &[Fault<'_>]) -> Option<Finding> {
    let first = faults.first()?;
    let mut hosts =
        Vec::from_iter(faults.iter().take(HOSTS_MAX).map(|fault| fault.host)).join(", ");
    if faults.len() > HOSTS_MAX {
        hosts += &format!(" and {} more", faults.len() - HOSTS_MAX);
    }

    let mut advice = vec![Advice {
        purpose: String::from("for the details"),
        command: format_host_command("show", first.host),
    }];
    let finding = if is_failing {
        advice.push(Advice {
            purpose: String::from("to try again, on each of those hosts"),
            command: format_command("hook retry", &[hook], &[]),
        });
        Finding::new(
            Level::Problem,
            format!("the hook is failing on {hosts}: {}", first.cause),
        )
    } else {
        Finding::new(Level::Warning, format!("on {hosts}: {}", first.cause))
    };

    Some(Finding {
        services: vec![hook.to_owned()],
        output: first.output.clone(),
        advice,
        ..finding
    })
}
