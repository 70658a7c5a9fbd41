//! Finds the paths that a listed mount would hide, because a turn writes its files before it starts its units.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::compile::order::comes_after;
use crate::compile::resolve::Resolved;
use crate::diagnostic::findings::Findings;
use crate::service::paths::Content;

pub(crate) fn check(services: &BTreeMap<&str, Resolved<'_>>, findings: &mut Findings) {
    for (owner, resolved) in services {
        let mut targets_by_unit = BTreeMap::<&str, BTreeSet<&String>>::new();
        for (target, values) in &resolved.targets {
            for unit in values.units() {
                targets_by_unit.entry(unit).or_default().insert(target);
            }
        }

        for (unit, targets) in targets_by_unit {
            let Some(mount_point) = to_mount_point(unit) else {
                continue;
            };
            for (name, writer) in services {
                let shares_host = writer.targets.keys().any(|target| targets.contains(target));
                if shares_host && !comes_after(name, owner, services) {
                    check_writer(writer, owner, unit, &mount_point, findings);
                }
            }
        }
    }
}

/// Reports the first path of `writer` below `mount_point`. The service `owner` lists the mount `unit`.
fn check_writer(
    writer: &Resolved<'_>,
    owner: &str,
    unit: &str,
    mount_point: &str,
    findings: &mut Findings,
) {
    let service = writer.service;
    let hidden = service.paths.iter().find(|(dest, path)| {
        dest.starts_with(mount_point) && !matches!(path.content, Content::Absent)
    });
    let Some((dest, path)) = hidden else {
        return;
    };

    let remedy = if service.name == owner {
        "move the mount to a service of its own, and name that service in `after`".to_owned()
    } else {
        format!("add {owner} to `after` in {}", service.file)
    };
    let message =
        format!("{dest} may be written before {unit} starts, which would hide it; {remedy}");
    findings.report(Check::HiddenPath, &path.file, path.line, message);
}

/// Returns the directory of a mount or an automount, with a final slash: systemd.unit(5).
fn to_mount_point(unit: &str) -> Option<String> {
    let (stem, "mount" | "automount") = unit.rsplit_once('.')? else {
        return None;
    };

    let escaped = format!("/{}/", stem.replace('-', "/"));
    let mut parts = escaped.split(r"\x");
    let mut bytes = Vec::from(parts.next()?);
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compile;
    use crate::tests::edit_example;

    #[test]
    fn a_name_is_unescaped_as_by_systemd() {
        let found = to_mount_point(r"srv-my\x2dd\xc3\xa4ta.automount");
        assert_eq!(found.as_deref(), Some("/srv/my-däta/"));
        assert_eq!(to_mount_point("srv-data.service"), None);
    }

    #[test]
    fn only_a_path_that_may_precede_its_mount_is_named() {
        let site = "name: production\nmembers: {h1: 10.0.0.1}\ngroups:
  edge: {hosts: [h4], services: [edge]}
  web: {hosts: [h2], services: [shop, disk], vars: {version: 1.3.0}}\n";

        for (shop, disk, is_hidden) in [
            ("restart: [srv-shop.mount, shop]", "opt.mount", true),
            ("restart: shop", "srv.mount", true),
            ("restart: shop\nafter: [disk]", "srv.mount", false),
            ("restart: shop", "srv-sho.mount", false),
            ("restart: shop", "etc-nginx.mount", false),
        ] {
            let sources = edit_example(&[
                ("site.yaml", site),
                ("services/shop/service.yaml", &format!("{shop}\nport: 8000")),
                ("services/disk/service.yaml", &format!("restart: {disk}")),
            ]);
            let warnings = compile(&sources).expect("the site is valid").warnings;
            let is_named = warnings
                .iter()
                .any(|warning| warning.check == Some(Check::HiddenPath));
            assert_eq!(is_named, is_hidden, "{shop}, {disk}");
        }
    }
}
