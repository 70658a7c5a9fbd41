//! Reports the result of a site's apply: which hosts have changed, or why it has failed.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use oxetcd_base::access::site_layout as layout;
use oxetcd_fleet::hook_keys::SOURCE_NAME;
use oxetcd_fleet::masking::Secrets;
use oxetcd_fleet::rollout::{HookResult, HookStage};

use super::comparison::Comparison;
use crate::Exit;
use crate::wait::change::in_force::count_hosts;
use crate::wait::change::report::ChangeReport;
use crate::wait::explain::to_line;

/// Whether each service of one host has changed. `None` means that the host has not confirmed it.
type Services<'a> = BTreeMap<&'a str, Option<bool>>;

/// Prints a line for each host, and sets the verdict. Fails if the outcome lacks a reachable host on which the plan has an effect.
pub(super) fn report_hosts(
    comparison: &Comparison,
    change: Option<u64>,
    hooks: &[HookResult],
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    let mut hosts = group_results(hooks);
    for name in &comparison.plan.hosts {
        hosts.entry(name).or_default();
    }

    let mut unconfirmed = Vec::new();
    for change in &comparison.plan.changes {
        for name in &change.hosts {
            let services = hosts.entry(name).or_default();
            let host = comparison.status.hosts.get(name);
            let is_awaited = host.is_some_and(|host| !host.is_silent && !host.is_drained);
            let is_left_out = hooks.iter().any(|hook| {
                matches!(hook.stage, HookStage::Silent | HookStage::Drained) && hook.host == *name
            });

            if is_awaited && !is_left_out && !services.contains_key(change.service.as_str()) {
                unconfirmed.push(format!("{} on {name}", change.service));
            }
            services.entry(&change.service).or_default();
        }
    }

    let width = hosts.keys().map(|name| name.len()).max().unwrap_or(0);
    let mut text = String::new();
    let mut json = Map::new();
    let mut confirmed = BTreeMap::new();
    for (name, services) in hosts {
        let (state, names) = summarize(&services);
        text += to_line(&format!("{name:width$}  {state:9}  {names}")).trim_end();
        text.push('\n');
        json.insert(name.to_owned(), state.into());
        confirmed.insert(name, services.values().all(Option::is_some));
    }
    report.add("hosts", &text, Value::Object(json))?;

    if unconfirmed.is_empty() {
        let outcome = change.map(|id| format!("Change {id} succeeded. "));
        report.set_verdict(format!(
            "{}The site is in force on {}.",
            outcome.unwrap_or_default(),
            count_hosts(&confirmed)
        ));
        return Ok(());
    }
    report.mark_incomplete();
    Err(Exit::incomplete(to_line(&format!(
        "the site is stored, but there is no result for {}; see etcdctl host list",
        unconfirmed.join(", ")
    ))))
}

/// Collects the site's old and new secrets.
pub(super) fn list_secret_lines(site: &str, comparison: &Comparison) -> Secrets {
    let prefix = layout::all_secrets_prefix(site);
    let wanted = comparison
        .wanted
        .keys
        .iter()
        .map(|(key, value)| (key, value));

    let mut secrets = Secrets::default();
    for (key, json) in wanted.chain(&comparison.stored.keys) {
        if key.starts_with(&prefix) {
            secrets.add_stored(json);
        }
    }
    secrets
}

/// Masks secrets in the lines of `message` that quote a failed command, because
/// the members forget a new secret when its change is undone.
pub(super) fn mask_output(message: &str, secrets: &Secrets) -> String {
    let mut lines = Vec::from_iter(message.lines().map(str::to_owned));
    for line in lines
        .iter_mut()
        .filter(|line| line.trim_start().starts_with('|'))
    {
        *line = secrets.mask(line);
    }
    lines.join("\n")
}

fn group_results(hooks: &[HookResult]) -> BTreeMap<&str, Services<'_>> {
    let mut hosts: BTreeMap<&str, Services<'_>> = BTreeMap::new();

    for hook in hooks {
        // The source of a host's hooks has a result of its own, which matters only for a retirement.
        let is_only_fetch = hook.group.hook == SOURCE_NAME && hook.changed != Some(true);
        if let Some((_, Some(service))) = layout::parse_key(&hook.group.key)
            && !is_only_fetch
        {
            let services = hosts.entry(&hook.host).or_default();
            let changed = services.entry(service).or_default();
            if matches!(hook.stage, HookStage::Applied | HookStage::Removed) {
                *changed = hook.changed.max(*changed);
            }
        }
    }
    hosts
}

/// Returns the state of a host, and the services that cause it.
fn summarize(services: &Services<'_>) -> (&'static str, String) {
    for (state, wanted) in [("unknown", None), ("changed", Some(true))] {
        let matching = services.iter().filter(|(_, changed)| **changed == wanted);
        let names = Vec::from_iter(matching.map(|(name, _)| *name));
        if !names.is_empty() {
            return (state, names.join(", "));
        }
    }
    ("unchanged", String::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_result_is_not_unchanged() {
        for (edge, shop, state, names) in [
            (Some(false), Some(false), "unchanged", ""),
            (Some(false), Some(true), "changed", "shop"),
            (None, Some(true), "unknown", "edge"),
        ] {
            let services = Services::from([("edge", edge), ("shop", shop)]);
            assert_eq!(summarize(&services), (state, names.to_owned()));
        }
    }

    #[test]
    fn only_the_output_of_a_command_is_masked() {
        let mut secrets = Secrets::default();
        secrets.add_stored(br#"{"text":"shop"}"#);

        let masked = mask_output("shop: failed\n  | bad user shop", &secrets);
        assert_eq!(masked, "shop: failed\n  | bad user ***");
    }
}
