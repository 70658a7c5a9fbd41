//! Checks that the services of a site fit together: their paths, their ports and their backends.

use std::collections::BTreeMap;
use std::path::Path;

use oxetcd_base::cluster::address::PEER_PORT;
use oxetcd_base::yaml::report::suggestion;
use oxetcd_hookfile::path_claims::{Nesting, PathClaims};

use super::Check;
use crate::compile::order::to_backend_graph;
use crate::compile::resolve::Resolved;
use crate::diagnostic::findings::Findings;
use crate::inventory::addresses::parse_member_address;
use crate::inventory::{Header, V3Port};
use crate::service::paths::Content;

type Services<'a> = BTreeMap<&'a str, Resolved<'a>>;

pub(crate) fn check(header: &Header, services: &Services<'_>, findings: &mut Findings) {
    check_paths(services, findings);
    check_ports(header, services, findings);
    for balancer in services.values() {
        check_backends(balancer, services, findings);
        check_routes(balancer, findings);
    }
}

/// Refuses a path that a host would get twice, or below something other than a directory.
fn check_paths(services: &Services<'_>, findings: &mut Findings) {
    let mut claims = PathClaims::default();
    let mut conflicts = Vec::new();
    for resolved in services.values() {
        for (dest, path) in &resolved.service.paths {
            let nesting = match path.content {
                Content::Directory => Nesting::Anything,
                Content::Absent => Nesting::Absence,
                Content::File { .. } | Content::Link | Content::KeptLink(_) => Nesting::Nothing,
            };
            conflicts.extend(claims.add(Path::new(dest), nesting, (resolved, dest, path)));
        }
    }

    for conflict in conflicts {
        let (_, (other, parent, outer)) = conflict.outer;
        let (_, (resolved, dest, inner)) = conflict.inner;
        let Some(host) = find_shared_target(resolved, other) else {
            continue;
        };

        if dest == parent {
            for (path, rival) in [(outer, &inner.file), (inner, &outer.file)] {
                let message =
                    format!("{host} also gets {dest} from {rival}; keep the path in one service");
                findings.report(Check::PathConflict, &path.file, path.line, message);
            }
        } else {
            let message = format!(
                "{dest} is below {parent}, which is no directory in {}:{}; move one of them",
                outer.file, outer.line
            );
            findings.report(Check::PathConflict, &inner.file, inner.line, message);
        }
    }
}

fn find_shared_target<'r>(left: &'r Resolved<'_>, right: &Resolved<'_>) -> Option<&'r String> {
    left.targets
        .keys()
        .find(|target| right.targets.contains_key(*target))
}

/// Refuses two units with one port on a host. The first unit would pass the health check of the second.
fn check_ports(header: &Header, services: &Services<'_>, findings: &mut Findings) {
    let mut listeners = BTreeMap::new();
    for (name, resolved) in services {
        for (target, values) in &resolved.targets {
            let Some(port) = values.get("port") else {
                continue;
            };

            if let Some(Ok(member)) = header
                .members
                .get(target)
                .map(|text| parse_member_address(text))
                && let Ok(number) = port.parse::<u16>()
                && (number == PEER_PORT
                    || number == member.port
                    || header.v3 == Some(V3Port::Open(number)))
            {
                let message =
                    format!("etcd uses port {port} on the member {target}; choose another port");
                resolved
                    .service
                    .report(Check::PortConflict, "port", message, findings);
            }

            let (other, unit) = *listeners
                .entry((target, port))
                .or_insert((*name, values.unit()));
            if unit != values.unit() {
                let first = services[other].service;
                for (service, rival) in [(resolved.service, other), (first, *name)] {
                    service.report(
                        Check::PortConflict,
                        "port",
                        format!(
                            "{rival} also uses port {port} on {target}; change one of the ports"
                        ),
                        findings,
                    );
                }
                break;
            }
        }
    }
}

fn check_backends(balancer: &Resolved<'_>, services: &Services<'_>, findings: &mut Findings) {
    let service = balancer.service;
    let graph = to_backend_graph(services);

    for (name, (file, line)) in &balancer.usage.backends {
        let message = format!(
            "{file}:{line} calls backends(), so all its hosts would restart together; use `reload`"
        );
        service.report(Check::InvalidBackends, "restart", message, findings);

        let problem = match services.get(name.as_str()) {
            None => format!(
                "there is no directory services/{name}{}",
                suggestion(name, services.keys().copied())
            ),
            Some(backend) if backend.service.get("port").is_none() => {
                format!("add `port` to {}", backend.service.file)
            }
            Some(backend) if backend.targets.is_empty() && !balancer.targets.is_empty() => {
                format!("no host runs {name}; add it to a group, or remove this call")
            }
            Some(_) if graph.find_chain(name, service.name).is_some() => {
                format!(
                    "{} would wait for its own first instance; list peers with `groups`",
                    service.name
                )
            }
            Some(_) => continue,
        };
        findings.report(
            Check::InvalidBackends,
            file,
            *line,
            format!("backends('{name}'): {problem}"),
        );
    }
}

/// Warns of a balancer whose health check sends no request to a backend.
fn check_routes(balancer: &Resolved<'_>, findings: &mut Findings) {
    let service = balancer.service;
    if balancer.usage.backends.is_empty() || service.get("health").is_some() {
        return;
    }

    let line = service.get("reload").map_or(1, |field| field.position.line);
    let message = "this balancer has no `health`, so it counts as healthy even if a wrong route fails every request; \
                   add `health` with a request that reaches a backend, such as `health: /` beside `port`";
    findings.report(Check::UncheckedBalancer, &service.file, line, message);
}
