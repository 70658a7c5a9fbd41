//! Finds the hosts that are too old for a hook. This module does no I/O.

use oxetcd_base::util::plural::join_names;
use oxetcd_base::yaml::node::Node;

use super::file::read_mapping;
use super::keys::{EXPIRING_KEYS, FILE_ITEM_KEYS, HOOK_KEYS, SCHEMA_MIN, TEMPLATE_ITEM_KEYS};
use super::path_item::list_item_nodes;
use super::site_keys::SITE_KEYS;

/// The first `HOOK_SCHEMA` whose hosts know `rollout: false`.
const SCHEMA_OF_DECLINED_TURNS: u32 = 5;

/// The first `HOOK_SCHEMA` whose hosts know `rollout.expiring-keys`.
const SCHEMA_OF_EXPIRING_KEYS: u32 = 6;

/// Names those of `hosts` that do not understand the hook with this `text`, and the remedy. Each
/// host comes with the `HOOK_SCHEMA` that it has reported.
pub fn describe_old_hosts<'a>(
    text: &str,
    hosts: impl IntoIterator<Item = (&'a str, u32)>,
) -> Option<String> {
    let needed = find_schema(text);
    let old = hosts.into_iter().filter(|(_, schema)| *schema < needed);
    let names = Vec::from_iter(old.map(|(name, _)| name));
    if names.is_empty() {
        return None;
    }

    Some(format!(
        "needs a newer release on {}; upgrade each such host, and restart its etcd and etcd-hooks",
        join_names(names)
    ))
}

/// Returns the lowest `HOOK_SCHEMA` that has all settings of a hook, for all targets of a site.
fn find_schema(text: &str) -> u32 {
    let Ok(hook) = read_mapping(text) else {
        return SCHEMA_MIN;
    };

    let targets = hook.get("targets").into_iter().flat_map(Node::children);
    let schemas = targets.chain([&hook]).flat_map(list_schemas);
    schemas.fold(SCHEMA_MIN, u32::max)
}

/// Lists the first `HOOK_SCHEMA` of each setting that `hook` has.
fn list_schemas(hook: &Node) -> Vec<u32> {
    let mut schemas = Vec::new();
    let mut note = |mapping: &Node, name: &str, schema: u32| {
        if mapping.get(name).is_some() {
            schemas.push(schema);
        }
    };

    for key in HOOK_KEYS {
        note(hook, key.name, key.schema);
    }
    for item in list_item_nodes(hook) {
        for key in TEMPLATE_ITEM_KEYS.iter().chain(FILE_ITEM_KEYS) {
            note(item, key.name, key.schema);
        }
    }
    if let Some(site) = hook.get("site") {
        for key in SITE_KEYS {
            note(site, key.name, key.schema);
        }
    }
    if let Some(rollout) = hook.get("rollout") {
        note(rollout, EXPIRING_KEYS, SCHEMA_OF_EXPIRING_KEYS);
    }

    if hook.get("rollout").is_some_and(|rollout| !rollout.is_map()) {
        schemas.push(SCHEMA_OF_DECLINED_TURNS);
    }
    schemas
}

#[cfg(test)]
mod tests {
    use oxetcd_fleet::hook_source::HOOK_SCHEMA;

    use super::*;

    #[test]
    fn only_a_host_below_the_schema_of_the_hook_is_named() {
        let text = "key: /app\nreload: app";
        assert_eq!(describe_old_hosts(text, [("w1", 4), ("w3", 5)]), None);

        let message = describe_old_hosts(text, [("w1", 4), ("w2", 3)]).expect("w2 is old");
        assert!(
            message.starts_with("needs a newer release on w2;"),
            "{message}"
        );
    }

    #[test]
    fn a_host_of_0_8_0_cannot_decline_turns() {
        let text = "key: /app\nrestart: app\nrollout: false";
        assert!(describe_old_hosts(text, [("w1", 4)]).is_some());
        assert_eq!(describe_old_hosts(text, [("w1", HOOK_SCHEMA)]), None);
    }

    #[test]
    fn hosts_report_the_schema_of_every_setting() {
        let keys = [HOOK_KEYS, TEMPLATE_ITEM_KEYS, FILE_ITEM_KEYS].concat();
        let of_hooks = keys.iter().map(|key| key.schema);
        let of_sites = SITE_KEYS.iter().map(|key| key.schema);

        let newest = of_hooks.chain(of_sites).max().expect("a setting");
        assert!(newest <= HOOK_SCHEMA, "raise HOOK_SCHEMA to {newest}");
    }
}
