//! Checks the setting `after`, and finds the services that a hook must name in it.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::yaml::report::suggestion;
use oxetcd_fleet::rollout::order::OrderGraph;

use super::resolve::Resolved;
use crate::checks::Check;
use crate::diagnostic::findings::Findings;

type Services<'a> = BTreeMap<&'a str, Resolved<'a>>;

/// Refuses an unknown name, and services that would wait for each other on new hosts.
pub(crate) fn check(services: &Services<'_>, findings: &mut Findings) {
    let graph = to_wait_graph(services);
    for (&later, resolved) in services {
        for (name, line) in &resolved.service.after {
            let message = if !services.contains_key(name.as_str()) {
                let others = services.keys().copied().filter(|other| *other != later);
                format!(
                    "`after` names {name}, but there is no directory services/{name}{}",
                    suggestion(name, others)
                )
            } else if let Some(chain) = graph.find_chain(name, later) {
                let waits = describe_waits(&chain, services);
                format!(
                    "`after` forms a cycle: {later} comes after {name}{waits}; remove one of these relations"
                )
            } else {
                continue;
            };
            findings.report(Check::InvalidOrder, &resolved.service.file, *line, message);
        }
    }
}

/// Lists the services that `resolved` comes after. A service without hosts has no hook, so the
/// services that it comes after take its place.
pub(crate) fn list_predecessors<'s>(
    resolved: &'s Resolved<'_>,
    services: &'s Services<'_>,
) -> BTreeSet<&'s str> {
    let mut predecessors = BTreeSet::new();
    let mut skipped = BTreeSet::new();
    let mut pending = Vec::from_iter(resolved.service.after.keys());

    while let Some(name) = pending.pop() {
        let Some(earlier) = services.get(name.as_str()) else {
            continue;
        };
        if !earlier.targets.is_empty() {
            predecessors.insert(name.as_str());
        } else if skipped.insert(name) {
            pending.extend(earlier.service.after.keys());
        }
    }
    predecessors
}

/// Returns whether the service `later` waits for another service `earlier`, directly or indirectly.
pub(crate) fn comes_after(later: &str, earlier: &str, services: &Services<'_>) -> bool {
    later != earlier && to_wait_graph(services).find_chain(later, earlier).is_some()
}

/// Relates each balancer to its backends, because it waits for the first instance of each.
pub(crate) fn to_backend_graph<'s>(services: &'s Services<'_>) -> OrderGraph<'s> {
    let mut graph = OrderGraph::default();
    for (name, resolved) in services {
        graph.add(name, resolved.usage.backends.keys());
    }
    graph
}

fn to_wait_graph<'s>(services: &'s Services<'_>) -> OrderGraph<'s> {
    let mut graph = to_backend_graph(services);
    for (name, resolved) in services {
        graph.add(name, resolved.service.after.keys());
    }
    graph
}

/// Describes why each service of `chain` waits for the next one.
fn describe_waits(chain: &[&str], services: &Services<'_>) -> String {
    let mut text = String::new();
    for &[later, earlier] in chain.array_windows() {
        if !services[later].service.after.contains_key(earlier) {
            text += &format!(", which waits for its backend {earlier}");
        } else if later != earlier {
            text += &format!(", which comes after {earlier}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::compile;
    use crate::tests::edit_example;

    const SITE: &str = "name: production\nmembers: {h1: 10.0.0.1}\ngroups:
  web: {hosts: [h2], services: [shop, edge, db], vars: {version: one}}
  parked: {hosts: [], services: [cache]}";

    /// Compiles the example with more services, and returns the `after` of shop's hook, or the errors.
    fn compile_order(shop: &str, cache: &str, db: &str) -> Result<Value, String> {
        let shop = format!("restart: shop\nport: 8000\nafter: {shop}");
        let sources = edit_example(&[
            ("site.yaml", SITE),
            ("services/shop/service.yaml", &shop),
            ("services/cache/service.yaml", &format!("after: {cache}")),
            ("services/db/service.yaml", &format!("after: {db}")),
        ]);

        let compiled = compile(&sources)
            .map_err(|errors| String::from_iter(errors.iter().map(ToString::to_string)))?;
        let hook = &compiled.keys["/sites/production/hooks/shop"];
        let hook: Value = serde_json::from_slice(hook).expect("a hook is JSON");
        Ok(hook["after"].clone())
    }

    #[test]
    fn a_service_without_hosts_passes_its_order_on() {
        assert_eq!(compile_order("[db]", "[]", "[]"), Ok(json!(["db"])));
        assert_eq!(compile_order("[cache]", "[db]", "[]"), Ok(json!(["db"])));
        assert_eq!(compile_order("[cache]", "[]", "[]"), Ok(Value::Null));
    }

    #[test]
    fn unknown_names_and_cycles_are_refused() {
        for (shop, db, part) in [
            ("[cahce]", "[]", "did you mean cache?"),
            ("db", "[]", "expected a list"),
            ("[shop]", "[]", "shop comes after shop;"),
            (
                "[db]",
                "[shop]",
                "shop comes after db, which comes after shop;",
            ),
            ("[db]", "[edge]", "edge, which waits for its backend shop;"),
        ] {
            let errors = compile_order(shop, "[]", db).expect_err(shop);
            assert!(errors.contains("shop/service.yaml:3: "), "{errors}");
            assert!(errors.contains(part), "{errors}");
        }
    }
}
